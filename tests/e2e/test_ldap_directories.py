"""Generated directories and filters, on a real MinIO and on objstore.

Whatever a Deny forbids on MinIO under one name of a user, objstore must forbid under all names. objstore's decisions must not
depend on the name, the order of the filters or the kind of credentials. OBJSTORE_DIRECTORIES sets the number of directories,
and OBJSTORE_SEED the first seed.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import random
import shutil
import unicodedata
from collections import Counter
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from objstore.api.minio import app
from objstore.config.sources import load_settings
from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.server.node import open_node
from tests.e2e.test_ldap import client, sign_in
from tests.http.conftest import Clock, Web, settings_for
from tests.http.test_ldap import Store
from tests.http.test_ldap_names import attach, under, writable
from tests.kit.clients.minio_admin import allow, cheap_key, deny, policy
from tests.kit.machines.minio_server import MinioServer
from tests.kit.machines.slapd import PEOPLE, Slapd, group_dn
from tests.needs import program, require

pytestmark = [pytest.mark.system, pytest.mark.extended]
DIRECTORIES = int(os.environ.get("OBJSTORE_DIRECTORIES", "4"))
SEED = int(os.environ.get("OBJSTORE_SEED", "1"))
PASSWORD = "password"
USERS = (f"uid=ann,{PEOPLE}", f"cn=Ben Lee,{PEOPLE}", f"uid=Cy,{PEOPLE}", f"sn=D,{PEOPLE}")
GROUPS = tuple(f"g{number}" for number in range(6))
WORDS = (
    *("ann", "Ben Lee", "Cy", "j.doe", "JDoe", "zoë", "ops", "root", "o'neil", "a+b", "x,y"),
    *("kim", "Lou", "max", "Ng", "pat q", "sam", "Uma", "ﬁn", "\uff57u", "7", "vic", "Yan"),
)
USER_TERMS = {
    "(uid=%s)": ("uid", "{}"),
    "(userid=%s)": ("uid", "{}"),
    "(uid:caseExactMatch:=%s)": ("uid", "{}"),
    "(cn=%s)": ("cn", "{}"),
    "(mail=%s)": ("mail", "{}"),
    "(mail=%s@example.com)": ("mail", "{}@Example.com"),
    "(MAIL=%s@*)": ("mail", "{}@example.org"),
    "(title=smtp:%s)": ("title", "SMTP:{}"),
}
"""Each term, with the attribute that it reads and the form of a value."""
GROUP_TERMS = {
    "(memberUid=%s)": ("memberUid", "{}"),
    "(description=%s)": ("description", "{}"),
    "(labeledURI=%s@example.com)": ("labeledURI", "{}@example.com"),
    "(member=%d)": ("member", ""),
}
"""`memberUid` and `labeledURI` are case-sensitive."""
DENIABLE = (
    *(f"open/{kind}/{group}" for group in GROUPS for kind in ("attached", "if")),
    *(f"open/name/{number}" for number in range(6)),
)
GRANTABLE = tuple(f"closed/{group}" for group in GROUPS)


def policies():
    """Yield the name and statements of each policy, and the DNs that get it."""
    tests = {
        f"open/if/{group}": {"ForAnyValue:StringEquals": {"ldap:groups": [group_dn(group)]}}
        for group in GROUPS
    }
    tests |= {
        f"open/name/{n}": {"StringEqualsIgnoreCase": {"ldap:username": [WORDS[n]]}}
        for n in range(5)
    }
    tests["open/name/5"] = {"StringEquals": {"aws:userid": [USERS[0]]}}
    denials = [deny("s3:*", Resource=[under(key)], Condition=test) for key, test in tests.items()]
    yield "base", [allow("s3:*", Resource=[under("open")]), *denials], "user", USERS
    for group in GROUPS:
        grant = allow("s3:*", Resource=[under(f"closed/{group}")])
        denial = deny("s3:*", Resource=[under(f"open/attached/{group}")])
        yield group, [grant, denial], "group", [group_dn(group)]


def folded(name):
    return " ".join(unicodedata.normalize("NFKC", name).lower().split())


def spelling(rng, word):
    forms = word, word, word, word.lower(), word.upper(), word.title(), folded(word)
    return rng.choice((*forms, unicodedata.normalize("NFD", word), word.replace(" ", "  ")))


def nested(rng, terms):
    """Return the disjunction of terms, in a random order and nesting."""
    first, *rest = rng.sample(terms, len(terms))
    first = rng.choice((first, f"(&(objectClass=*){first})", f"(&{first}(!(st=none)))"))
    if not rest:
        return first
    others = rng.choice((nested(rng, rest), "".join(rest)))
    return f"(|{first}{others})"


class World:
    """One directory. `names` has the spellings to try for each user, including those that its groups list."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.user_terms = rng.sample(list(USER_TERMS), rng.randint(1, 3))
        self.group_terms = rng.sample(list(GROUP_TERMS), rng.randint(1, 3))
        self.values, self.words = {}, {}
        for dn in USERS:
            attribute, _, value = dn.partition(",")[0].partition("=")
            self.values[dn] = {"objectClass": ["inetOrgPerson"], "userPassword": [PASSWORD]}
            self.values[dn] |= {"cn": [dn[:5]], "sn": ["D"], attribute: [value]}
            self.words[dn] = {value}
            for term in rng.choices(self.user_terms, k=rng.randint(1, 4)):
                self.words[dn].add(word := rng.choice(WORDS))
                self._add(dn, *USER_TERMS[term], word)
        self.names = {
            dn: {*words, *(spelling(rng, w) for w in sorted(words))}
            for dn, words in self.words.items()
        }
        for dn in map(group_dn, GROUPS):
            self.values[dn] = {"objectClass": ["organizationalRole", "extensibleObject"]}
            for term in rng.choices(self.group_terms, k=rng.randint(1, 3)):
                user = rng.choice(USERS)
                name = spelling(rng, rng.choice(sorted(self.words[user])))
                self.names[user].add(name)
                self._add(dn, *GROUP_TERMS[term], user if term == "(member=%d)" else name)

    def _add(self, dn, attribute, form, word):
        value, values = (form or "{}").format(word), self.values[dn].get(attribute, [])
        is_valid = value.isascii() or attribute not in ("mail", "memberUid")
        if is_valid and folded(value) not in map(folded, values):
            self.values[dn][attribute] = [*values, value]

    def write(self, slapd):
        """Add the entries, with their values in a new order."""
        for dn, attributes in self.values.items():
            slapd.add(dn, **{k: self.rng.sample(v, len(v)) for k, v in attributes.items()})

    def erase(self, slapd):
        for dn in self.values:
            slapd.delete(dn)

    def filters(self):
        return nested(self.rng, self.user_terms), nested(self.rng, self.group_terms)

    def has_shared_name(self, dn):
        others = {folded(word) for one in USERS if one != dn for word in self.words[one]}
        return not others.isdisjoint(map(folded, self.words[dn]))


async def set_up_minio(minio):
    endpoint = S3Endpoint(minio.endpoint_url, minio.access_key, minio.secret_key)
    async with S3Client(endpoint, SystemClock()) as root:
        await root.request("PUT", "box")
        for name, statements, kind, dns in policies():
            body, query = json.dumps(policy(*statements)).encode(), {"name": name}
            await root.request(
                "PUT", "minio", b"admin/v3/add-canned-policy", query=query, body=body
            )
            for dn in dns:
                query = {
                    "policyName": name,
                    "userOrGroup": dn,
                    "isGroup": str(kind == "group").lower(),
                }
                await root.request(
                    "PUT", "minio", b"admin/v3/set-user-or-group-policy", query=query
                )


def allowed_by_minio(minio, world):
    """Return, for each user and each name that MinIO accepts, the prefixes that it allows."""
    found = {dn: {} for dn in USERS}
    for name in sorted({name for names in world.names.values() for name in names}):
        if keys := sign_in(minio.endpoint_url, name, PASSWORD):
            claims = json.loads(base64.urlsafe_b64decode(keys[2].split(".")[1] + "=="))
            objects = [{"Key": f"{prefix}/k"} for prefix in DENIABLE + GRANTABLE]
            with closing(client(minio.endpoint_url, keys)) as s3:
                result = s3.delete_objects(Bucket="box", Delete={"Objects": objects})
            assert all(error["Code"] == "AccessDenied" for error in result.get("Errors", ()))
            found[claims["ldapUser"]][name] = {one["Key"][:-2] for one in result.get("Deleted", ())}
    return found


async def allowed_by_objstore(directory, settings, names):
    """Return the distinct sets of prefixes that each user's credentials allow, each after a sign-in and after a refresh."""
    environ = {f"OBJSTORE_{name.upper()}": str(value) for name, value in settings.items()}
    ldap, clock = load_settings(flags={}, environ=environ).ldap, Clock()
    found = {dn: set() for dn in USERS if names[dn]}
    async with open_node(replace(settings_for(directory), ldap=ldap), clock=clock) as node:
        root, keys = Store(Web(node, clock, "root-key", "root-secret-0123456789")), {}
        await root.web.ask("PUT", "/box/k")
        for name, statements, kind, (first, *others) in policies():
            await attach(root, name, *statements, **{kind: first})
            for dn in others:
                await root.map(name, **{kind: dn})
        for number, dn in enumerate(found):
            for name in names[dn]:
                session = await root.sign_in(name, PASSWORD)
                found[dn].add(frozenset(await writable(session, *DENIABLE, *GRANTABLE)))
            keys[dn] = await root.key(f"key{number}", targetUser=dn)
        for _ in range(2):
            for dn, key in keys.items():
                found[dn].add(frozenset(await writable(key, *DENIABLE, *GRANTABLE)))
            await root.refresh()
    return found


def violations(world, theirs, ours, counts):
    for dn, by_name in theirs.items():
        if not by_name:
            continue
        outcomes = ours[0][dn] | ours[1][dn]
        allowed, somehow = frozenset().union(*outcomes), set().union(*by_name.values())
        denied = {one for one in DENIABLE if not all(one in found for found in by_name.values())}
        counts.update(users=1, names=len(by_name), denied=len(denied), allowed=len(allowed))
        counts.update(allowed_by_minio=len(somehow - denied), granted=len(allowed & {*GRANTABLE}))
        counts["name_matters_on_minio"] += len({*map(frozenset, by_name.values())}) > 1
        if len(outcomes) > 1:
            yield f"{dn} gets {len(outcomes)} different results"
        if allowed & denied:
            yield f"{dn} evades a Deny on {sorted(allowed & denied)}"
        # MinIO rejects a shared name, so it cannot show the groups of that name's owner.
        if allowed - somehow and not world.has_shared_name(dn):
            yield f"{dn} gains {sorted(allowed - somehow)}"


@pytest.mark.timeout(120 + 20 * DIRECTORIES)
def test_no_name_and_no_order_of_a_filter_evades_a_deny(tmp_path, monkeypatch):
    require("minio")
    monkeypatch.setattr(app, "derive_key", cheap_key)
    counts, failures = Counter(), []
    with Slapd(tmp_path) as slapd:
        plain = {"ldap_servers": slapd.address, "ldap_tls": "none"}
        for seed in range(SEED, SEED + DIRECTORIES):
            world, minio = World(seed), MinioServer(Path(program("minio")).parent, tmp_path)
            world.write(slapd)
            variables = dict(
                zip(("USER_DN_SEARCH_FILTER", "GROUP_SEARCH_FILTER"), world.filters(), strict=True)
            )
            variables |= {"SERVER_ADDR": slapd.address, "SERVER_INSECURE": "on"}
            minio.environment |= slapd.minio_variables()
            minio.environment |= {f"MINIO_IDENTITY_LDAP_{k}": v for k, v in variables.items()}
            with minio:
                asyncio.run(set_up_minio(minio))
                theirs, ours = allowed_by_minio(minio, world), []
            shutil.rmtree(tmp_path / "data")
            for order in range(2):
                if order:
                    world.write(slapd)
                filters = dict(
                    zip(("ldap_user_filter", "ldap_group_filter"), world.filters(), strict=True)
                )
                settings = slapd.settings() | plain | filters
                ours.append(asyncio.run(allowed_by_objstore(tmp_path / "store", settings, theirs)))
                shutil.rmtree(tmp_path / "store")
                world.erase(slapd)
            failures += [
                f"OBJSTORE_SEED={seed}: {one}" for one in violations(world, theirs, ours, counts)
            ]
    print(*failures, dict(counts), sep="\n")  # noqa: T201 - the result
    assert len(failures) == 0
    assert counts["denied"] > 0
    assert counts["allowed"] > 0.7 * counts["allowed_by_minio"]
