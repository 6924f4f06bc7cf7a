"""Rate limits and the view of the load on an assembled node. Rates are tested in `tests/unit/server/test_client_load.py`."""

from __future__ import annotations

import asyncio
import time

import pytest

from tests.http.test_ldap import slapd, story
from tests.kit.clients.actor import S3, Actor, allow, open_link
from tests.kit.clients.issuer import running_issuer
from tests.kit.clients.oidc import Federation

__all__ = ["slapd", "story"]

ANN = "ann-key", "ann-secret-0123"
"""The keys of another account."""


@pytest.fixture
def lasting_usage(monkeypatch):
    """Keep all usage in the window, however slow the machine is."""
    monkeypatch.setattr("objstore.scheduling.meters.monotonic", lambda: 1000.0)


@pytest.fixture
def short_queue(monkeypatch):
    """Reject excess requests at once, instead of after a wait of 5 seconds."""
    monkeypatch.setattr("objstore.scheduling.limits._WAITERS_MAX", 2)


async def limit(root, kind, name, **values):
    status, answer = await root.api("PUT", "rate-limits", {"kind": kind, "name": name, **values})
    assert status == 200, answer


async def names(actor, path="rate-limits", member="limits"):
    return {(one["kind"], one["name"]) for one in (await actor.api("GET", path))[1][member]}


def test_permissions_and_isolation_of_accounts(run):
    async def play(web):
        root, ann = Actor(web), Actor(web, ANN)
        await ann.s3("PUT", "/anns")
        await ann.user("eve")
        admin, plain = await root.user("admin", allow("*")), await root.user("plain", allow("s3:*"))
        foreign = [
            {"kind": "bucket", "name": "anns"},
            {"kind": "user", "name": "eve", "account": "ann"},
            {"kind": "account", "name": "ann"},
        ]
        for subject in foreign:
            await limit(root, **subject, requests_per_s=500)
            for actor in (admin, ann):
                assert (await actor.api("DELETE", "rate-limits", **subject))[0] == 403
        await limit(admin, "user", "PLAIN", bytes_per_s=4096)
        assert await names(admin) == {("user", "plain")}
        assert len(await names(root)) == 4
        for actor in (plain, ann):
            for path in ("load", "rate-limits"):
                assert (await actor.api("GET", path))[0] == 403
        await root.do("iam/UpdateUser", UserName="plain", NewUserName="renamed")
        assert await names(admin) == {("user", "renamed")}

    run(play)


def test_bad_requests_are_explained_and_store_nothing(run):
    async def play(web):
        root, box = Actor(web), {"kind": "bucket", "name": "box", "requests_per_s": 1}
        for change, status, message in (
            ({"requests_per_s": 0}, 400, "requests_per_s must be at least 1."),
            ({"bytes_per_s": 5}, 400, "bytes_per_s must be at least 1024."),
            ({"requests_per_s": 1.5}, 400, "got `float`"),
            ({"burst": 1}, 400, "unknown field `burst`"),
            ({"kind": "group"}, 400, "Invalid enum value 'group'"),
            ({"name": "missing"}, 404, "The bucket does not exist."),
            ({"kind": "role"}, 404, "There is no role box."),
            ({"kind": "account"}, 404, "There is no account box."),
            ({"kind": "ldap-user"}, 404, "first sign-in"),
            ({"kind": "oidc-user"}, 404, "ISSUER#SUBJECT"),
        ):
            found, answer = await root.api("PUT", "rate-limits", box | change)
            assert (found, message in answer["message"]) == (status, True), answer
        assert await names(root) == set()

    run(play)


async def is_limited(root, send, subject):
    """Return whether a limit of 1 request per second applies. Of 16 at once, it rejects those that do not fit in the queue."""
    await limit(root, *subject, requests_per_s=1)
    statuses = set()
    for done in asyncio.as_completed([send() for _ in range(16)]):
        statuses.add((await done).status)
        if 503 in statuses:
            await limit(root, *subject, requests_per_s=None)
            await send()  # This releases the waiting requests at once.
    await limit(root, *subject, requests_per_s=None)
    assert statuses - {503} == {200}
    return 503 in statuses


def test_no_credentials_escape_the_limit_of_their_user(run, short_queue):
    async def play(web):
        root = Actor(web)
        await root.s3("PUT", "/box/k")
        eve, role = await root.user("eve", allow("*")), await root.role("r", allow("s3:*"))
        link = await eve.api("POST", "shares", {"bucket": "box", "key": "k", "expires_s": 600})
        session, assumed = await eve.session("GetSessionToken"), await eve.session(RoleArn=role)
        for actor, subject, expected in (
            (eve, ("user", "eve"), True),
            (eve, ("account", "root"), True),
            (eve, ("bucket", "box"), True),
            (eve, ("role", "r"), False),
            (eve, ("account", "ann"), False),
            (root, ("user", "eve"), False),
            (session, ("user", "eve"), True),
            (assumed, ("user", "eve"), True),
            (assumed, ("role", "r"), True),
        ):
            found = await is_limited(root, lambda actor=actor: actor.s3("GET", "/box/k"), subject)
            assert found == expected, subject
        assert await is_limited(root, lambda: open_link(web, link[1]["url"]), ("user", "eve"))

    run(play)


def test_each_oidc_user_is_a_tenant_and_its_name_stays_whole(run, short_queue, lasting_usage):
    async def play(web):
        root, sub = Actor(web), "a/b#c\n\x1b[2J"
        await root.s3("PUT", "/box/k")
        federation = await Federation.create(web, issuer)
        await federation.permit(allow("s3:*"))
        answer = await federation.assume(sub=sub)
        keys = map(answer.element, ("AccessKeyId", "SecretAccessKey", "SessionToken"))
        user, name = Actor(web, tuple(keys)), f"{issuer.name}#{sub}"
        for subject, expected in (
            (("oidc-user", f"{issuer.name}#other"), False),
            (("oidc-user", name), True),
            (("role", "federated"), True),
        ):
            assert await is_limited(root, lambda: user.s3("GET", "/box/k"), subject) == expected
        assert ("oidc-user", name) in await names(root, "load", "tenants")

    with running_issuer() as issuer:
        run(play)


def test_an_ldap_user_is_limited_with_its_keys(story, short_queue):
    @story
    async def _(store):
        root, alice = Actor(store.web), await store.sign_in("alice")
        for user in (alice, await alice.key("own-key")):
            send = lambda user=user: user.web.ask("GET", "/box/k")  # noqa: E731 - one use
            assert await is_limited(root, send, ("ldap-user", "alice"))
        await limit(root, "ldap-user", "alice", requests_per_s=9)
        await store.refresh()
        await store.sign_in("alice")
        assert await names(root) == {("ldap-user", "alice")}


def test_denied_requests_use_no_limit_and_are_not_shown(run, lasting_usage):
    async def play(web):
        root = Actor(web)
        await root.s3("PUT", "/box/k")
        stranger = await root.user("stranger")
        await limit(root, "bucket", "box", requests_per_s=1)
        denied = [stranger.s3("GET", path) for path in ("/box/k", "/invented/k") * 20]
        assert {answer.status for answer in await asyncio.gather(*denied)} == {403, 404}
        assert (await root.s3("GET", "/box/k")).status == 200
        assert await names(root, "load", "tenants") == {("account", "root")}
        assert await names(root, "load", "buckets") == {("bucket", "box")}

    run(play)


@pytest.mark.parametrize("method", ["GET", "PUT"])
def test_one_transfer_cannot_exceed_a_byte_limit(run, method):
    async def play(web):
        root, body = Actor(web), bytes(range(256)) * 2048
        await root.s3("PUT", "/box/k", body=body)
        await limit(root, "bucket", "box", bytes_per_s=len(body))
        start_s = time.monotonic()
        answer = await root.s3(method, "/box/k", body=body * (method == "PUT"))
        assert time.monotonic() - start_s > 0.8
        assert (answer.status, answer.body) == (200, body * (method == "GET"))

    run(play)


def test_a_running_download_follows_the_removal_of_its_limit(run):
    async def play(web):
        root, body = Actor(web), bytes(4 << 20)
        await root.s3("PUT", "/box/k", body=body)
        await limit(root, "bucket", "box", bytes_per_s=1024)
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            download = tasks.create_task(root.s3("GET", "/box/k"))
            assert not (await asyncio.wait([download], timeout=0.3))[0]
            await limit(root, "bucket", "box", bytes_per_s=None)
        assert download.result().body == body

    run(play)


def test_the_load_names_tenants_and_buckets_of_the_accounts_that_the_caller_reaches(
    run, lasting_usage
):
    async def play(web):
        root, ann = Actor(web), Actor(web, ANN)
        admin = await root.user("admin", allow("*"))
        await root.put_bucket_policy(allow("s3:GetObject", f"{S3}box/*", Principal="*"))
        await ann.s3("PUT", "/anns")
        await ann.s3("PUT", "/anns/k", body=bytes(8 << 20))
        await admin.s3("PUT", "/box/k")
        await open_link(web, "http://store.example/box/k")
        load = (await root.api("GET", "load", limit="1"))[1]
        assert [row["name"] for row in load["tenants"] + load["buckets"]] == ["ann", "anns"]
        assert load["tenants"][0]["time_percent"] > 50
        assert load["buckets"][0]["bytes_per_s"] > 1 << 20
        tenants = await names(admin, "load", "tenants")
        assert tenants - {("account", "root")} == {("user", "admin"), ("anonymous", "box")}
        assert await names(admin, "load", "buckets") == {("bucket", "box")}

    run(play)
