"""Setup files on an assembled node: what a run changes, interrupted runs and exports."""

from __future__ import annotations

import asyncio
import cProfile
import json
import random
import tomllib
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import pytest

from objstore.cluster.control.propagating_store import PropagatingStore
from objstore.iam.state.records import account_id_of, account_named
from objstore.model.errors import Unavailable
from objstore.setup import run_lock
from objstore.setup.export import toml_lines
from objstore.setup.file import Setup, parse_setup
from objstore.testing.raw_client import RawCall
from tests.http.conftest import HOST
from tests.tiers import scaled

EVERYTHING = Path(__file__).parents[1] / "fuzz/corpus/setup/everything"
USER_ARN = f"arn:aws:iam::{account_id_of(account_named('root'))}:user/"


def setup_of(file):
    """Each secret is the name of its variable."""
    parsed = parse_setup(file if isinstance(file, str) else json.dumps(file), str)
    keys = [key for *_, key in parsed.key_pairs() if key.secret_key]
    return Setup(parsed, {key.access_key: key.secret_key.env for key in keys})


def user(secret="secret-1", **more):
    return {"secret_key": {"env": secret}, "policies": ["readwrite"], **more}


def policy(*statements):
    return {"Version": "2012-10-17", "Statement": [*statements]}


def allow(resource="box/*", **more):
    return {"Effect": "Allow", "Action": "s3:*", "Resource": f"arn:aws:s3:::{resource}", **more}


async def api(web, line, status=200, **body):
    method, path = line.split()
    response = await web.ask(method, f"/_/api/v1/{path}", body=json.dumps(body).encode())
    assert response.status == status, response.body
    return json.loads(response.body)


async def apply(web, file, status=200, **more):
    result = await api(web, "POST setup", status, setup=setup_of(file).encode(), **more)
    return result.get("message") or [f"{one['action']} {one['name']}" for one in result["changes"]]


async def works(web, access_key, secret="secret-1"):
    return (await web.as_user(access_key, secret).ask("GET", "/box")).status == 200


@pytest.fixture
def writes(monkeypatch):
    """Records the keys that requests write to the control store, and awaits `before` ahead of each write."""
    seen = SimpleNamespace(keys=[], before=None)

    def observed(write):
        async def method(self, key, *value, **condition):
            if key.startswith(("setup/", "iam/", "bucket")):
                seen.keys.append(key)
                if seen.before:
                    await seen.before()
            return await write(self, key, *value, **condition)

        return method

    for name in ("put", "delete"):
        monkeypatch.setattr(PropagatingStore, name, observed(getattr(PropagatingStore, name)))
    return seen


def test_a_run_undoes_manual_changes_and_leaves_the_undeclared_alone(run, writes):
    async def story(web):
        file = {"buckets": {"box": {"tags": {"a": "b"}}, "new": {}}, "users": {"app": user()}}
        await api(web, "POST iam/CreateUser", UserName="manual")
        await api(web, "PUT rate-limits", kind="bucket", name="box", requests_per_s=9999)
        assert await apply(web, file) == ["create app", "update box", "create new"]
        assert await works(web, "app")
        writes.keys.clear()
        assert await apply(web, file) == writes.keys == []
        await api(web, "POST iam/CreateAccessKey", UserName="app")
        await web.ask("DELETE", "/box", [("tagging", "")])
        writes.keys.clear()
        assert await apply(web, file, dry_run=True) == ["update app", "update box"]
        assert writes.keys == []
        assert await apply(web, file) == ["update app", "update box"]
        assert await apply(web, {"buckets": {"box": {}}}) == ["remove app", "update box"]
        assert not await works(web, "app")
        assert (await api(web, "GET setup"))["file"] == {
            "buckets": {"box": {"limit": {"requests": 9999}}, "new": {}},
            "users": {"manual": {"access_key": ""}},
        }

    run(story)


def test_only_root_applies_and_exports(run):
    async def story(web):
        await apply(web, file := {"users": {"app": user(policies=["AdministratorAccess"])}})
        for keys in (("app", "secret-1"), ("ann-key", "ann-secret-0123")):
            await apply(web.as_user(*keys), file, 403)
            await api(web.as_user(*keys), "GET setup", 403)

    run(story)


def test_all_problems_are_reported_before_any_write(run, writes):
    full = tomllib.loads(EVERYTHING.read_text())["buckets"]["full"]
    public = {"policy": policy(allow("open/*", Principal="*"))}
    cases = {
        "policies.bad": (policy(allow(Effect="Maybe")), "Invalid effect"),
        "users.short": (user("hush"), "8 to 128"),
        "users.SHORT": (user(), "only in case"),
        "users.root-key": (user(), "already in use"),
        "users.bare": ({}, "needs secret_key"),
        "users.lost": (user(policies=["none"]), "needs the policy none"),
        "users.manual": (user(), "exists with the key"),
        "service_accounts.job": ({"user": "nobody"}, "needs the user nobody"),
        "buckets.A_B": ({}, "bucket name"),
        "buckets.anns": ({}, "another account"),
        "buckets.lock": ({"object_lock": full["object_lock"]}, "needs versioning"),
        "buckets.log": ({"logging": full["logging"]}, "needs the bucket logs"),
        "buckets.event": ({"notification": full["notification"]}, "no target"),
        "buckets.web": ({"cors": {"CORSRules": [{"Origins": "*"}]}}, 'cannot have "Origins"'),
        "buckets.open": (public | {"public_access_block": {"BlockPublicPolicy": True}}, "public"),
        "buckets.box": ({"policy": policy(allow(Principal={"AWS": USER_ARN + "x"}))}, "principal"),
    }

    async def story(web):
        await apply(web, {"groups": {"staff": {}}})
        for action in ("CreateUser", "CreateAccessKey", "AddUserToGroup"):
            await api(web, f"POST iam/{action}", UserName="manual", GroupName="staff")
        await web.as_user("ann-key", "ann-secret-0123").ask("PUT", "/anns")
        file = {"buckets": {"valid": {}}}
        for place, (value, _) in cases.items():
            section, name = place.split(".")
            file.setdefault(section, {})[name] = value
        writes.keys.clear()
        message = await apply(web, file, 400)
        for place, (_, cause) in (cases | {"groups.staff": ({}, "manual still has it")}).items():
            assert any(line.startswith(place) and cause in line for line in message.split("\n")), (
                place,
                message,
            )
        assert "hush" not in message
        assert writes.keys == []

    run(story)


# --- interrupted runs


def random_access(rng):
    def some(names):
        return [name for name in names if rng.random() < 0.6]

    def statement(**more):
        action = rng.choice(["s3:*", "s3:GetObject", "s3:GetObjectTagging", "s3:Get*"])
        effect = rng.choice(["Allow", "Allow", "Deny"])
        return allow("box/" + rng.choice("ab*"), Action=action, Effect=effect, **more)

    def key():
        return {
            "secret_key": {"env": f"secret-{rng.choice('1112')}"},
            "enabled": rng.random() < 0.9,
        }

    policies = {name: policy(statement(), statement()) for name in ["p", *some("qr")]}
    groups = {
        name: {"policies": some(policies), "enabled": rng.random() < 0.8} for name in some("gh")
    }
    users = {
        name: key() | {"policies": some(policies), "groups": some(groups)}
        for name in ["amy", *some(["bob"])]
    }
    job = (
        key()
        | {"user": rng.choice([*users])}
        | dict.fromkeys(some(["policy"]), policy(statement()))
    )
    grants = [statement(Principal={"AWS": USER_ARN + name}) for name in some(users)]
    return {
        "policies": policies,
        "groups": groups,
        "users": users,
        "service_accounts": dict.fromkeys(some(["job"]), job),
        "buckets": {"box": {"policy": policy(*grants)} if grants else {}},
    }


async def access(web):
    requests = product(
        ("amy", "bob", "job"), ("secret-1", "secret-2"), "ab", ((), (("tagging", ""),))
    )
    return {
        (name, secret, key, query)
        for name, secret, key, query in requests
        if (await web.as_user(name, secret).ask("GET", f"/box/{key}", query)).status == 200
    }


def test_no_moment_of_a_run_has_more_access_than_one_of_the_files(run, writes):
    async def change(web, rng):
        file, states, fails_at = random_access(rng), [await access(web)], rng.randrange(2, 20)

        async def before():
            states.append(await access(web))
            if len(states) == fails_at:
                raise Unavailable("the control store is away")

        writes.before = before
        body = json.dumps({"setup": setup_of(file).encode()}).encode()
        if (await web.ask("POST", "/_/api/v1/setup", body=body)).status != 200:
            await apply(web, file)
        writes.before = None
        assert await apply(web, file, dry_run=True) == []
        old, new = states[0], await access(web)
        assert [one - old for one in states if not (one <= old or one <= new)] == []
        return old != new

    async def story(web):
        for key in "ab":
            await web.ask("PUT", f"/box/{key}")
        assert sum([await change(web, random.Random(seed)) for seed in range(scaled(15, 300))]) > 5

    run(story)


def test_what_both_files_allow_works_throughout_a_run(run, writes):
    def file(secret, *actions):
        return {
            "policies": {"p": policy(allow("box", Action=[*actions]))},
            "users": {"app": user(secret, policies=["p"])},
            "service_accounts": {"job": {"user": "app", "secret_key": {"env": "secret-1"}}},
        }

    async def story(web):
        async def before():
            assert await works(web, "job")

        await apply(web, file("secret-1", "s3:List*"))
        writes.before = before
        await apply(web, file("secret-2", "s3:ListBucket", "s3:GetBucketTagging"))
        assert [await works(web, "app", f"secret-{n}") for n in "12"] == [False, True]

    run(story)


def test_a_new_bucket_takes_no_object_before_its_encryption(run, writes):
    rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]
    file = {"buckets": {"new": {"encryption": {"Rules": rules}}}}

    async def fail():
        if writes.keys[-1].startswith("bucket-configurations/"):
            raise Unavailable("the control store is away")

    async def story(web):
        async def state():
            problems = [one["name"] for one in (await api(web, "GET health"))["problems"]]
            return (await web.ask("PUT", "/new/a")).status, "setup" in problems

        writes.before = fail
        assert (await apply(web, file, 409)).startswith("buckets.new.encryption: ")
        assert await state() == (403, True)
        writes.before = None
        await apply(web, file)
        assert await state() == (200, False)

    run(story)


def test_an_undeclared_policy_that_loses_its_user_is_named(run):
    async def story(web):
        await apply(web, {"users": {"app": user()}})
        denial = policy(allow(Effect="Deny", Principal={"AWS": USER_ARN + "app"}))
        await web.ask("PUT", "/box", [("policy", "")], body=json.dumps(denial).encode())
        for name in ("other", "app"):
            result = await api(
                web, "POST setup", setup=setup_of({"users": {name: user()}}).encode()
            )
            assert "box names the removed user app" in result["notes"][0]
        exported = (await api(web, "GET setup"))["file"]
        assert await apply(web, exported | {"users": {"app": user()}}, dry_run=True) == []

    run(story)


def test_what_will_not_work_gets_a_note(run):
    default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "missing"}
    file = {
        "buckets": {
            "box": {"encryption": {"Rules": [{"ApplyServerSideEncryptionByDefault": default}]}}
        },
        "users": {"app": {"access_key": ""}},
        "service_accounts": {"job": {"user": "app", "secret_key": {"env": "secret-1"}}},
    }

    async def story(web):
        account, bucket = (await api(web, "POST setup", setup=setup_of(file).encode()))["notes"]
        assert "job does not work" in account
        assert "master key missing" in bucket

    run(story)


def naming(principal, effect):
    statement = allow(Effect=effect, Principal={"AWS": principal})
    return {"buckets": {"box": {"policy": policy(statement)}}, "users": {"app": user()}}


@pytest.mark.parametrize(
    ("file", "warning"),
    [
        (
            {"policies": {"p": policy(allow(Action="s3:GetObjects"))}},
            "unknown action s3:GetObjects",
        ),
        ({"policies": {"p": policy(allow("box", Action="s3:GetObject"))}}, "none of its resources"),
        ({"policies": {"p": policy(allow("bux/*", Action="s3:Get*"))}}, "bucket bux is not"),
        (naming("000000000000", "Allow"), "no account 000000000000"),
        (naming("arn:aws:iam::000000000000:user/other", "Deny"), "no account 000000000000"),
        ({"buckets": {"box": {"restore_window": 7}}}, "means seconds"),
        ({"buckets": {"box": {"change_feed": "600"}}}, "means seconds"),
        ("[buckets.company.website]", '[buckets."company.website"]'),
        ({"policies": {"p": policy(allow(), allow("later", Action="s3:CreateBucket"))}}, ""),
        (naming(account_id_of(account_named("ann")), "Allow"), ""),
        ({"buckets": {"box": {"restore_window": "7s", "change_feed": 3600}}}, ""),
        ({"buckets": {"new": {"policy": "private"}}}, ""),
    ],
)
def test_a_probable_slip_gets_a_warning(run, file, warning):
    async def story(web):
        notes = (await api(web, "POST setup", setup=setup_of(file).encode()))["notes"]
        assert [warning in note for note in notes] == [True] * bool(warning), notes

    run(story)


def test_a_slip_that_would_lose_data_or_a_deny_is_an_error(run):
    async def story(web):
        copied = naming("arn:aws:iam::000000000000:user/app", "Deny")
        assert f"write {USER_ARN}app" in await apply(web, copied, 400)
        await apply(web, {"buckets": {"box": {"restore_window": "30d"}}})
        assert "shorten it from 30d" in await apply(
            web, {"buckets": {"box": {"restore_window": 7}}}, 400
        )
        assert await apply(web, {"buckets": {"box": {"restore_window": "7s"}}}) == ["update box"]

    run(story)


def test_a_public_bucket_takes_one_line(run):
    async def story(web):
        async def anonymous(method):
            return (await web.send(RawCall(method, "/box/a", (), (("host", HOST),)))).status

        await web.ask("PUT", "/box/a")
        await apply(web, 'buckets.box.policy = "download"')
        assert [await anonymous("GET"), await anonymous("DELETE")] == [200, 403]
        await apply(web, 'buckets.box.policy = "private"')
        assert await anonymous("GET") == 403

    run(story)


def test_an_abandoned_lock_is_taken_over(run, monkeypatch):
    async def story(web):
        await web.node.control.put("setup/lock", b"another node")
        assert await apply(web, {"users": {"app": user()}}) == ["create app"]

    monkeypatch.setattr(run_lock, "ABANDONED_AFTER_S", 0.2)
    run(story)


# --- exports and cost


@pytest.mark.parametrize("seed", range(scaled(4, 60)))
def test_an_export_builds_a_store_with_the_same_export(opener, tmp_path, closed_address, seed):
    async def exported(file, name):
        async with opener(tmp_path / name, buckets=()) as web:
            url = f"http://{closed_address}"
            await api(web, "POST targets", name="hook", kind="webhook", url=url)
            await api(
                web,
                "POST targets",
                name="site",
                kind="s3",
                url=url,
                options={"access_key": "a", "secret_key": "b"},
            )
            await apply(web, file)
            assert await apply(web, file, dry_run=True) == []
            found = (await api(web, "GET setup"))["file"]
            await apply(web, bare := {"buckets": {"full": {}}})
            assert await apply(web, bare, dry_run=True) == []
            left = (await api(web, "GET setup"))["file"]["buckets"]["full"]
            assert left.keys() <= {"versioning", "object_lock", "restore_window"}
            return found

    rng, file = random.Random(seed), tomllib.loads(EVERYTHING.read_text())
    if seed:
        for table in (
            file["buckets"]["full"],
            file["users"]["eve@example.com"],
            file["groups"]["staff"],
        ):
            for name in rng.sample([*table][1:], rng.randrange(len(table))):
                del table[name]
        file["service_accounts"]["job"]["description"] = "".join(
            rng.choices("'\"\\\n\x7f\u2028é😀", k=9)
        )
        file = {section: entries | file[section] for section, entries in random_access(rng).items()}
    first = asyncio.run(exported(file, "first"))
    assert seed or first == file
    text = "\n".join(toml_lines(first))
    assert "secret-" not in text
    assert "\n".join(toml_lines(asyncio.run(exported(text, "second")))) == text


def test_the_work_for_an_unchanged_file_is_linear(run):
    async def calls(web, count):
        names = [f"name-{number}" for number in range(count)]
        file = {
            "buckets": {name: {"tags": {"a": "b"}} for name in names},
            "policies": {name: policy(allow(name)) for name in names},
            "users": {name: user(policies=[name]) for name in names},
        }
        await apply(web, file)
        with cProfile.Profile() as profile:
            assert await apply(web, file) == []
        own = [
            one
            for one in profile.getstats()
            if "objstore/setup/" in str(one.code) or "objstore/iam/" in str(one.code)
        ]
        return sum(one.callcount for one in own)

    async def story(web):
        small = await calls(web, count := scaled(10, 100))
        assert 5 < await calls(web, 10 * count) / small < 11

    run(story)
