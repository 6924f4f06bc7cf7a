"""Who may use a target, and what a replication rule may copy."""

from __future__ import annotations

import json
import os
import random
from types import SimpleNamespace

import pytest

from objstore.api.minio import app
from objstore.cluster.feature_level import FeatureGate
from objstore.operating_system.clock import SystemClock
from objstore.testing import S3Server
from tests.http.test_access_properties import KEYS, says
from tests.http.test_status_redaction import NOTIFICATION, REPLICATION, VERSIONING
from tests.kit.clients.actor import S3, Actor, allow, deny, policy
from tests.kit.clients.bucket_replication import new_bucket
from tests.kit.clients.minio_admin import SECRET, Admin, cheap_key
from tests.kit.waiting import until

SAVE = allow(["s3:PutReplicationConfiguration", "iam:PassRole"])
READ = allow("s3:GetObject*")
FIRST = int(os.environ.get("OBJSTORE_SEED", "0"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("OBJSTORE_ACCESS_WORLDS", "4")))


@pytest.fixture(scope="module")
def far():
    with S3Server(syncs=False) as server:
        keys = {"access_key": server.access_key, "secret_key": server.secret_key}
        yield SimpleNamespace(url=server.endpoint_url, keys=keys, s3=server.client())


class Link:
    """A source bucket, and a bucket of the same name behind the target `far`."""

    def __init__(self, web, far):
        self.root, self.far, self.bucket = Actor(web), far, ""

    async def create(self, owner=None):
        self.bucket, owner = new_bucket(self.far.s3), owner or self.root
        await owner.s3("PUT", f"/{self.bucket}")
        await self.configure(owner, "versioning", VERSIONING)

    async def define(self, actor=None, url="", **options):
        target = {"name": "far", "kind": "s3", "url": url or self.far.url, "replace": True}
        target["options"] = options if "credentials" in options else self.far.keys | options
        return (await (actor or self.root).api("POST", "targets", target))[0]

    async def configure(self, actor, name, document):
        headers = [("x-amz-skip-destination-validation", "true")] * (name == "notification")
        return (
            await actor.s3("PUT", f"/{self.bucket}", [(name, "")], headers, document.encode())
        ).status

    async def save(self, actor, *prefixes, more=""):
        rules = "".join(
            f"<Rule><ID>r{one}</ID><Status>Enabled</Status><Prefix>{one}</Prefix>{more}"
            f"<Destination><Bucket>{S3}far/{self.bucket}</Bucket></Destination></Rule>"
            for one in prefixes or [""]
        )
        return await self.configure(
            actor, "replication", f"<ReplicationConfiguration>{rules}</ReplicationConfiguration>"
        )

    async def resync(self, actor):
        self.root.web.clock.at += 1
        native, _ = await actor.api("POST", f"buckets/{self.bucket}/replication/resync", {})
        assert (
            await actor.s3("PUT", f"/{self.bucket}", [("replication-reset", "")])
        ).status == native
        return native

    async def report(self):
        return (await self.root.api("GET", f"buckets/{self.bucket}/replication"))[1][
            "destinations"
        ][0]

    async def copies(self, *keys, tags=""):
        """Write objects, and return the destination's keys once replication is idle or stopped."""
        for key in keys:
            await self.root.s3("PUT", f"/{self.bucket}/{key}", headers=[("x-amz-tagging", tags)])

        async def is_settled():
            report = await self.report()
            return report["error"] or not (report["backlog"] or report["is_scanning"])

        await until(is_settled)
        return {
            one["Key"]
            for one in self.far.s3.list_objects_v2(Bucket=self.bucket).get("Contents", ())
        }


@pytest.fixture
def story(run, far):
    def play(steps):
        async def main(web):
            web.clock.at = SystemClock().now()  # The destination checks the date of signatures.
            link = Link(web, far)
            await link.define()
            await link.create()
            await steps(link, link.root)

        run(main)

    return play


async def new_account(root):
    await root.do("iam/CreateAccount", AccountName="tenant")
    key = (await root.do("iam/CreateAccountKey", AccountName="tenant"))["AccessKey"]
    return Actor(root.web, (key["AccessKeyId"], key["SecretAccessKey"]))


def test_another_account_needs_a_grant_until_it_is_withdrawn(story):
    @story
    async def _(link, root):
        tenant = await new_account(root)
        await link.create(tenant)
        for options in ({}, {"buckets": link.bucket}, {"accounts": "*", "destinations": "other"}):
            await link.define(**options)
            assert await link.save(tenant) == 403
        await link.define(accounts="other, tenant")
        assert await link.save(tenant) == 200
        assert await link.copies("first") == {"first"}
        await link.define()
        assert await link.copies("second") == {"first"}
        assert "no grant" in (await link.report())["error"]

        for options, status in (({}, 400), ({"accounts": "tenant"}, 200)):
            hook = {"name": "hook", "kind": "webhook", "url": link.far.url, "replace": True}
            await root.do("targets", **hook, options=options)
            blind = await tenant.user(f"blind{status}", allow("*"), deny("s3:ListBucket"))
            assert await link.configure(blind, "notification", NOTIFICATION) == 400
            assert await link.configure(tenant, "notification", NOTIFICATION) == status


def test_a_rule_without_an_author_keeps_working_but_cannot_be_extended(story, monkeypatch):
    @story
    async def _(link, root):
        tenant = await new_account(root)
        await link.create(tenant)
        with monkeypatch.context() as older_release:
            older_release.setattr(
                "objstore.service.bucket_replication.rules._stored", lambda *_: ()
            )
            await link.save(root, "a/")
        assert await link.save(tenant, "a/") == 200
        assert await link.save(tenant, "a/", "b/") == 403
        assert await link.copies(*KEYS) == {"a/1", "a/2"}


def test_rules_of_an_older_release_keep_its_feature_level_until_they_are_saved(story, monkeypatch):
    @story
    async def _(link, root):
        deletes = "<DeleteReplication><Status>Enabled</Status></DeleteReplication>"
        with monkeypatch.context() as older_release:
            older_release.setattr(
                "objstore.service.bucket_replication.rules._stored", lambda *_: ()
            )
            assert await link.save(root, more=deletes) == 200
        assert await link.copies("k") == {"k"}
        version_id = link.far.s3.head_object(Bucket=link.bucket, Key="k")["VersionId"]
        await root.s3("DELETE", f"/{link.bucket}/k", [("versionId", version_id)])
        assert await link.resync(root) == 200
        assert await link.copies() == set()
        gate = FeatureGate(root.web.node.targets._control)
        assert await gate.level() == 2
        await link.save(root, more=deletes)
        assert await gate.level() == 3


def test_a_user_needs_pass_role_and_copies_only_what_it_may_read(story):
    @story
    async def _(link, root):
        no_pass = deny("iam:PassRole", await root.arn("role/far"))
        for number, refused in enumerate([[allow("s3:*")], [SAVE], [allow("*"), no_pass]]):
            assert await link.save(await root.user(f"refused{number}", *refused)) == 403
        secret = {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}
        denials = deny("s3:GetObject", Condition=secret), deny("s3:GetObjectVersion", f"{S3}*/a/2")
        user = await root.user("ops", SAVE, READ, *denials)
        assert await link.save(user, "a/") == 200
        assert await link.resync(user) == 200
        assert await link.copies("a/tagged", tags="class=secret") == set()
        assert "needs s3:GetObject" in (await link.report())["failures"][0]["cause"]

        await link.save(root, "a/", "b/")
        assert await link.copies(*KEYS) == {"a/1", "b/1"}
        assert await link.resync(user) == 403
        await root.do("iam/DeleteUserPolicy", UserName="ops", PolicyName="own")
        assert await link.copies("a/3", "b/2") == {"a/1", "b/1", "b/2"}

        await link.save(root, "b/")  # The failed versions must not pass to root's rule.
        await link.resync(root)
        assert await link.copies() == {"a/1", "b/1", "b/2"}
        assert (await link.report())["failed"] == 0


def test_saving_the_same_rules_takes_them_over(story):
    @story
    async def _(link, root):
        await link.save(await root.user("ops", SAVE, READ, deny("s3:GetObject")))
        await link.save(root)
        assert await link.copies("k") == {"k"}


def test_random_policies_of_users_sessions_and_service_accounts(story, monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)
    actions = ("s3:GetObject", "s3:GetObjectVersion")

    def statements(draw):
        allowed, denied = (
            draw.choice(["*", "*", "a/*", "?/1"]),
            draw.choice([*KEYS, "none", "none"]),
        )
        return [
            SAVE,
            allow("s3:Get*", f"{S3}*/{allowed}"),
            deny(draw.choice(actions), f"{S3}*/{denied}"),
        ]

    def reads(limit, key):
        return all(
            says("Allow", limit[1:], a, key) and not says("Deny", limit, a, key) for a in actions
        )

    @story
    async def _(link, root):
        for seed in SEEDS:
            draw, name = random.Random(seed), f"user{seed}"
            own, limit = statements(draw), statements(draw)
            author = await root.user(name, *own)
            if seed % 4 == 0:
                limit = own
            elif seed % 4 == 1:
                author = await author.session(Policy=policy(*limit))
            elif seed % 4 == 2:
                author = await root.session(
                    RoleArn=await root.role(name, *own), Policy=policy(*limit)
                )
            else:
                await Admin(root.web).service_account(
                    f"key{seed}", targetUser=name, policy=json.loads(policy(*limit))
                )
                author = Actor(root.web, (f"key{seed}", SECRET))
            await link.create()
            assert await link.save(author) == 200
            readable = {key for key in KEYS if reads(own, key) and reads(limit, key)}
            assert await link.copies(*KEYS) == readable, seed


def test_managing_targets_gives_neither_data_nor_the_servers_credentials(
    story, monkeypatch, closed_address
):
    monkeypatch.setattr(app, "derive_key", cheap_key)

    @story
    async def _(link, root):
        manager = await root.user("manager", allow("objstore:ManageTargets"))
        await link.save(root)
        assert await link.define(manager) == 200
        assert await link.define(manager, credentials="aws") == 403
        assert await link.define(manager, f"http://{closed_address}") == 403
        await manager.api("DELETE", "targets/far")
        assert await link.define(manager, f"http://{closed_address}") == 403

        keys = dict(zip(("accessKey", "secretKey"), link.far.keys.values(), strict=True))
        remote = {
            "endpoint": link.far.url.removeprefix("http://"),
            "targetbucket": link.bucket,
            "credentials": keys,
        }
        plain = await Admin(root.web).user("plain", allow("s3:*"))
        for outsider in (plain, plain.using(*(await new_account(root)).keys)):
            for route in app.remote_targets.ROUTES:
                assert await outsider(route.path, remote, bucket=link.bucket) == "AccessDenied"
        admin = await Admin(root.web).user("admin", allow(["s3:*", "admin:*BucketTarget"]))
        keyless = remote | {"credentials": {}}
        assert await admin("set-remote-target", keyless, bucket=link.bucket) == "InvalidArgument"
        arn = await admin("set-remote-target", remote, bucket=link.bucket)
        (listed,) = await admin("list-remote-targets", bucket=link.bucket)
        assert (listed["arn"], list(listed["credentials"])) == (arn, ["accessKey"])
        rules = REPLICATION.format("").replace(f"{S3}copy", arn)
        assert await link.configure(Actor(root.web, ("admin", SECRET)), "replication", rules) == 200
        assert await link.copies("k") == {"k"}
