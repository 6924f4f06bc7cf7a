"""Rate limits and the view of the load on an assembled node. Rates are tested in `tests/unit/server/test_client_load.py`."""

from __future__ import annotations

from tests.kit.clients.actor import Actor, allow

ANN = "ann-key", "ann-secret-0123"
"""The keys of another account."""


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
