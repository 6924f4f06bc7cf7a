"""Random policies for LDAP users, on a real MinIO and on `objstore-node server`, which must never allow more.

OBJSTORE_POLICY_ROUNDS sets the number of rounds, and OBJSTORE_SEED the first seed.
"""

from __future__ import annotations

import asyncio
import json
import random
from collections import Counter
from contextlib import AsyncExitStack

import pytest

from objstore.operating_system.clock import SystemClock
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client, S3Endpoint
from tests.e2e.test_import_access import ROUNDS, SECRET, SEED, Side
from tests.e2e.test_ldap import like_minio, minio, sign_in, slapd
from tests.kit.clients.minio_admin import allow, policy
from tests.kit.clients.minio_policies import random_policy, random_probe
from tests.kit.machines.slapd import group_dn, password_of, user_dn

__all__ = ["minio", "slapd"]

pytestmark = [pytest.mark.system, pytest.mark.extended]
PROBES = 200
USERS = ("ann", "bob")
GROUPS = (group_dn("Staff"), group_dn("contractors"))
HOLDERS = {"ann": user_dn("ann"), "staff": GROUPS[0], "contractors": GROUPS[1]}
"""By the name of their policy."""
VALUES = {
    "ldap:groups": (*GROUPS, GROUPS[0].lower(), "cn=S*", ""),
    "ldap:user": (*map(user_dn, USERS), user_dn("ann").lower(), "uid=b*", ""),
    "ldap:username": (*USERS, "ANN", "*", ""),
}


def ldap_policy(rng):
    """Return a random policy that also tests the LDAP keys. `aws:userid` is a known difference, so it becomes one of them."""
    text = json.dumps(random_policy(rng))
    document = json.loads(text.replace("aws:userid", rng.choice(("ldap:user", "ldap:username"))))
    for statement in document["Statement"]:
        if rng.random() < 0.6:
            key = rng.choice(list(VALUES))
            operator = rng.choice(("", "ForAllValues:", "ForAnyValue:"))
            operator += rng.choice(("String", "StringNot"))
            operator += rng.choice(("Equals", "Like", "EqualsIgnoreCase"))
            statement["Condition"] = {operator: {key: rng.sample(VALUES[key], rng.randint(1, 2))}}
    return document


async def store_policy(rng, sides, name):
    """Store the first random policy that both servers accept."""
    for _ in range(1000):
        document = ldap_policy(rng)
        try:
            for side in sides:
                await side.admin("add-canned-policy", document, name=name)
        except OutboundError:
            continue
        return document
    raise AssertionError("the servers reject every policy")


async def open_side(server, stack):
    """Give each user a session and an access key."""
    side, url = await Side(server).open(stack), server.endpoint_url
    await side.fill()
    for name, dn in HOLDERS.items():
        await side.admin(
            "add-canned-policy", policy(allow("s3:*", Resource=["arn:aws:s3:::*"])), name=name
        )
        is_group = str(dn in GROUPS).lower()
        await side.admin(
            "set-user-or-group-policy", policyName=name, userOrGroup=dn, isGroup=is_group
        )
    for name in USERS:
        key = {"accessKey": name, "secretKey": SECRET, "targetUser": name}
        await side.admin("idp/ldap/add-service-account", key)
        access_key, secret_key, token = sign_in(url, name, password_of(name))
        session = S3Client(
            S3Endpoint(url, access_key, secret_key, session_token=token), SystemClock()
        )
        side.clients[f"session of {name}"] = await stack.enter_async_context(session)
    return side


async def compare(servers):
    counts, widened = Counter(), []
    async with AsyncExitStack() as stack:
        sides = [await open_side(server, stack) for server in servers]
        for seed in range(SEED, SEED + ROUNDS):
            rng = random.Random(seed)
            world = {name: await store_policy(rng, sides, name) for name in HOLDERS}
            for _ in range(PROBES):
                caller = rng.choice(("", "session of ")) + rng.choice(USERS)
                probe = random_probe(rng)
                verdicts = tuple([await side.allows(caller, probe) for side in sides])
                counts[verdicts] += 1
                if verdicts == (False, True) and not probe.may_differ_under(world):
                    widened.append(
                        f"OBJSTORE_SEED={seed}: {caller} may {probe} in {json.dumps(world)}"
                    )
    return counts, widened


@pytest.mark.timeout(120 + 30 * ROUNDS)
def test_ldap_users_are_never_allowed_what_minio_denies(slapd, minio, tmp_path):
    slapd.add_user("ann")
    slapd.replace(GROUPS[0], "member", *map(user_dn, USERS))
    with minio, like_minio(minio, tmp_path, workers=1) as new:
        counts, widened = asyncio.run(compare((minio, new)))
    print(*widened, f"Requests by (MinIO allows, objstore allows): {dict(counts)}", sep="\n")  # noqa: T201 - the result
    assert len(widened) == 0
    assert counts[False, False] > 0
    assert counts[True, True] > 2 * counts[True, False]
