"""The rules by which a server's start applies a setup file, and what the next file can undo."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace

import pytest

from objstore.api.minio import app
from objstore.model.errors import StorageFull
from objstore.model.startup import StartupError
from objstore.server.node import open_node
from tests.http.conftest import Clock, Web
from tests.http.test_setup_file import (
    USER_ARN,
    allow,
    api,
    apply,
    policy,
    setup_of,
    user,
    works,
    writes,  # noqa: F401 - a fixture
)
from tests.kit.clients.minio_admin import SECRET, Admin, cheap_key

NAMES = ("amy", "bob", "job", "extra")
AMY, BOTH = {"amy": user()}, {"amy": user(), "bob": user()}


@pytest.fixture(autouse=True)
def _cheap_keys(monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)


@pytest.fixture
def start(settings_of, tmp_path):
    """Start a node with a file, run `then`, and return the keys that worked, the warnings of the status and the banner."""

    def run_node(users, then=None, secrets=(), **more):
        setup = setup_of({"users": users, "buckets": {"box": {}}} | more)
        setup.secrets.update(secrets)

        async def main():
            settings = settings_of(tmp_path / "data")
            async with open_node(settings, clock=(clock := Clock()), setup=setup) as node:
                web = Web(node, clock, "root-key", "root-secret-0123456789")
                keys = [
                    name + n
                    for name in NAMES
                    for n in "12"
                    if await works(web, name, f"secret-{n}")
                ]
                keys += ["manual"] * await works(web, "manual", SECRET)
                problems = (await api(web, "GET health"))["problems"]
                return SimpleNamespace(
                    keys=" ".join(keys),
                    warning=" ".join(one["text"] for one in problems if one["name"] == "setup"),
                    banner=node.notices[-1],
                    result=then and await then(web),
                )

        return asyncio.run(main())

    return run_node


def is_clean(started, keys):
    assert (started.keys, started.warning) == (keys, "")
    return True


def revoke(web):
    return api(web, "POST iam/DeleteAccessKey", UserName="amy", AccessKeyId="amy")


async def add_what_no_file_declares(web):
    """Give bob a service account, and a Deny that is bound to his ID."""
    await Admin(web).service_account("manual", targetUser="bob")
    denial = policy(
        allow(Effect="Deny", Action="s3:PutObject", Principal={"AWS": USER_ARN + "bob"})
    )
    await web.ask("PUT", "/box", [("policy", "")], body=json.dumps(denial).encode())


async def upload_as_bob(web):
    return (await web.as_user("bob", "secret-1").ask("PUT", "/box/a")).status


@pytest.mark.parametrize("slip", [{}, AMY, {"other": user()}, {"amy": user(), "bob": {}}])
def test_the_right_file_brings_back_what_it_does_not_declare(start, slip):
    second = {"access_key": "extra", "secret_key": {"env": "secret-1"}}
    start(BOTH | {"bob": user(second_key=second)}, add_what_no_file_declares)
    right = BOTH | {"bob": {"policies": ["readwrite"], "second_key": {"access_key": "extra"}}}
    assert is_clean(start(right), "amy1 bob1 extra1 manual")
    for _ in range(2):
        assert "bob" not in start(slip).keys
        started = start(right, upload_as_bob)
        assert is_clean(started, "amy1 bob1 extra1 manual")
        assert started.result == 403
        assert "removed user" not in started.banner


@pytest.mark.parametrize("fails_at", range(1, 11))
def test_an_interrupted_start_loses_nothing(start, writes, fails_at):  # noqa: F811
    async def fail():
        if len(writes.keys) == fails_at:
            raise StorageFull(
                "the control store is full"
            )  # A start does not retry after this error.

    start(BOTH, add_what_no_file_declares)
    for users in (AMY, BOTH):
        writes.keys.clear()
        writes.before = fail
        start(users)
    writes.before = None
    assert is_clean(start(BOTH), "amy1 bob1 manual")


def test_a_new_user_of_the_same_name_inherits_nothing(start):
    start(BOTH, add_what_no_file_declares)
    start(AMY)
    assert is_clean(start(AMY | {"bob": user("secret-2")}), "amy1 bob2")


def test_a_user_keeps_its_keys_through_two_slips(start):
    right = AMY | {"bob": user(access_key="extra")}
    start(right, add_what_no_file_declares)
    start(AMY)
    start(BOTH)
    assert is_clean(start(right), "amy1 extra1 manual")


async def create_bob_again(web):
    await Admin(web)("add-user", {"secretKey": "secret-1", "status": "enabled"}, accessKey="bob")


def test_a_user_that_was_created_again_gets_its_id_back(start):
    async def first_aid(web):
        await create_bob_again(web)
        await Admin(web).service_account("meanwhile", targetUser="bob")

    async def check(web):
        return await upload_as_bob(web), await works(web, "meanwhile", SECRET)

    start(BOTH, add_what_no_file_declares)
    start(AMY, first_aid)
    started = start(BOTH, check)
    assert is_clean(started, "amy1 bob1 manual")
    assert started.result == (403, True)


def test_a_command_that_removes_a_user_also_removes_its_copy(start):
    async def revoke_bob(web):
        await create_bob_again(web)
        await api(web, "POST iam/DeleteAccessKey", UserName="bob", AccessKeyId="bob")
        await api(web, "POST iam/DeleteUser", UserName="bob")

    start(BOTH, add_what_no_file_declares)
    start(AMY, revoke_bob)
    assert start(BOTH).keys == "amy1"


EXPIRY = {"Rules": [{"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}]}
WRONG_SETTINGS = {"policy": "public", "lifecycle": EXPIRY, "quota": {"objects": 1}}


async def exported(web):
    return (await api(web, "GET setup"))["file"]


@pytest.mark.parametrize("bucket", ["box", "by.hand"])
def test_the_right_file_restores_what_a_wrong_one_has_taken_over(start, bucket):
    async def by_hand(web):
        await web.ask("PUT", f"/{bucket}")
        denial = policy(allow(f"{bucket}/*", Effect="Deny", Action="s3:PutObject", Principal="*"))
        await web.ask("PUT", f"/{bucket}", [("policy", "")], body=json.dumps(denial).encode())
        await create_bob_again(web)
        await Admin(web).attach("readwrite", user="bob")
        await Admin(web).service_account("manual", targetUser="bob")
        return await exported(web)

    state = start(AMY, by_hand).result
    second = {"access_key": "extra", "secret_key": {"env": "secret-1"}}
    for _ in range(2):
        wrong = {"bob": user(second_key=second, policies=["consoleAdmin"])}
        assert start(wrong, exported, buckets={bucket: WRONG_SETTINGS}).result != state
        started = start(AMY, exported)
        assert is_clean(started, "amy1 bob1 manual")
        assert started.result == state


def test_the_right_file_keeps_a_later_manual_change(start):
    start(AMY, lambda web: web.ask("PUT", "/other"))
    denial = policy(allow("other/*", Effect="Deny", Action="s3:PutObject", Principal="*"))
    start(
        AMY,
        lambda web: web.ask("PUT", "/other", [("policy", "")], body=json.dumps(denial).encode()),
        buckets={"other": WRONG_SETTINGS},
    )
    assert start(AMY, exported).result["buckets"]["other"] == {"policy": denial}


ENCRYPTED = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
NO_DELETION = policy(allow(Effect="Deny", Action="s3:DeleteObject", Principal="*"))
JOB = {"user": ":root", "secret_key": {"env": "secret-1"}}
GUARDED = {
    "buckets": {"box": {"encryption": ENCRYPTED, "policy": NO_DELETION}},
    "service_accounts": {"job": JOB | {"policy": policy(allow("box"))}},
}
UNGUARDED = {"service_accounts": {"job": JOB}}


async def safeguards(web):
    """Return whether an upload is encrypted, whether its deletion is denied, and whether the job is restricted."""
    upload = await web.ask("PUT", "/box/a")
    deletion = await web.as_user("amy", "secret-1").ask("DELETE", "/box/a")
    by_job = await web.as_user("job", "secret-1").ask("PUT", "/box/b")
    is_encrypted = "x-amz-server-side-encryption" in upload.headers
    return {is_encrypted, deletion.status == 403, by_job.status == 403}


def test_a_file_that_may_be_truncated_removes_no_safeguard(start):
    start(AMY, **GUARDED)
    for _ in range(2):
        started = start(AMY, safeguards, **UNGUARDED)
        assert started.result == {True}
        assert "3 safeguards" in started.warning
        assert "buckets.box.encryption has left the file" in started.banner
        assert is_clean(start(AMY, **GUARDED), "amy1 job1")


@pytest.mark.parametrize("by", ["command", "serial", "revert"])
def test_a_safeguard_can_be_removed_on_purpose(start, by):
    def command(web):
        return apply(web, {"users": AMY, "buckets": {"box": {}}} | UNGUARDED)

    if by == "revert":
        start(AMY, **UNGUARDED)
    start(AMY, **GUARDED)
    if by == "command":
        start(AMY, command, **UNGUARDED)
    started = start(AMY, safeguards, **UNGUARDED, serial=int(by == "serial"))
    assert (started.result, started.warning) == ({False}, "")


def test_a_start_removes_a_policy_that_allows_something(start):
    start(AMY, buckets={"box": {"policy": "download"}})
    started = start(AMY, lambda web: web.ask("GET", "/box", [("policy", "")]))
    assert (started.result.status, started.warning) == (404, "")


def test_the_same_serial_only_completes_a_declaration(start):
    start(AMY, **UNGUARDED, serial=1)
    assert is_clean(start(AMY, **GUARDED, serial=1), "amy1 job1")
    started = start(AMY, safeguards, **GUARDED | UNGUARDED, serial=1)
    assert started.result == {True}
    assert "a part of service_accounts.job has left it" in started.banner


def test_the_serial_of_a_foreign_file_does_not_lock_out_the_right_one(start):
    start(AMY)
    assert "shares no" in start({"bob": user()}, buckets={"other": {}}, serial=7).banner
    assert is_clean(start(AMY), "amy1")


def test_the_command_makes_a_removal_final(start):
    def confirm(web):
        return api(
            web, "POST setup", setup=setup_of({"users": AMY, "buckets": {"box": {}}}).encode()
        )

    start(BOTH, add_what_no_file_declares)
    assert "makes that final" in start(AMY, confirm).result["notes"][0]
    started = start(BOTH)
    assert started.keys == "amy1"
    assert "1 revoked key" in started.warning


def test_a_revoked_key_stays_revoked_and_blocks_no_other(start):
    start(BOTH, revoke)
    assert is_clean(start(BOTH), "bob1")
    start({})
    for started in (start(BOTH), start(BOTH)):
        assert started.keys == "bob1"
        assert "1 revoked key" in started.warning
    assert is_clean(start(BOTH, secrets={"amy": "secret-2"}), "amy2 bob1")


@pytest.mark.parametrize(
    ("rotated", "keys"),
    [
        (user("secret-2"), "amy2"),
        (user("secret-2", access_key="extra"), "extra2"),
        (user(enabled=False), ""),
    ],
)
def test_a_key_that_a_file_has_replaced_or_disabled_does_not_return(start, rotated, keys):
    start(AMY)
    assert is_clean(start({"amy": rotated}), keys)
    outdated = start(AMY)
    assert "amy1" not in outdated.keys
    assert "revoked key" in outdated.warning
    assert is_clean(start({"amy": rotated}), keys)


def test_a_key_that_has_moved_stays_revoked(start):
    start(AMY)
    start(
        {"bob": user(access_key="amy")},
        lambda web: api(web, "POST iam/DeleteAccessKey", UserName="bob", AccessKeyId="amy"),
    )
    assert start(AMY).keys == ""


def test_an_unchanged_file_does_not_undo_the_command(start):
    start(AMY, lambda web: apply(web, {"users": BOTH}))
    for secrets in ({}, {"amy": "secret-2"}):
        started = start(AMY, secrets=secrets)
        assert started.keys == "amy1 bob1"
        assert "not the applied one" in started.warning


def test_a_serial_rejects_outdated_truncated_and_foreign_files(start):
    start(BOTH, serial=2)
    for users, serial in ((AMY, 1), (AMY, 2), ({"other": user()}, 0)):
        started = start(users, serial=serial)
        assert (started.keys, "serial" in started.banner) == ("amy1 bob1", True)
        assert "not the applied one" in started.warning
    assert is_clean(start({}, serial=3), "")
    assert is_clean(start(BOTH, serial=3), "amy1 bob1")


def test_a_conflict_stops_only_a_store_without_content(start):
    conflicting = {"amy": user(policies=["missing"])}
    with pytest.raises(StartupError, match="needs the policy missing"):
        start(conflicting)
    start(AMY)
    create = {"PolicyName": "missing", "PolicyDocument": json.dumps(policy(allow("box")))}
    started = start(conflicting, lambda web: api(web, "POST iam/CreatePolicy", **create))
    assert (started.keys, "needs the policy missing" in started.banner) == ("amy1", True)
    assert "not the applied one" in started.warning
    assert is_clean(start(conflicting), "amy1")
    with pytest.raises(StartupError, match="Invalid effect"):
        start(AMY, policies={"bad": policy(allow(Effect="Maybe"))})
