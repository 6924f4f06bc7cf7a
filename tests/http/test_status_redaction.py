"""Status responses hide keys and target addresses from callers who may not read them, and configuration values are bounded."""

from __future__ import annotations

import anyio
import pytest

from objstore.s3.configurations import KINDS
from tests.http.conftest import open_web
from tests.http.test_access_logs import send
from tests.kit.clients.actor import Actor, allow
from tests.kit.waiting import until

VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
NOTIFICATION = (
    "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:us-east-1:000000000000:hook</Queue>"
    "<Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>"
)
REPLICATION = (
    "<ReplicationConfiguration><Role>{}</Role><Rule><Status>Enabled</Status><Prefix/>"
    "<Destination><Bucket>arn:aws:s3:::copy</Bucket></Destination></Rule></ReplicationConfiguration>"
)
STATUS = ("s3:GetBucketNotification", "s3:GetReplicationConfiguration", "objstore:GetActivity")
PATHS = ("buckets/box/change-feed", "buckets/box/replication", "activity")


def test_errors_need_the_permissions_for_what_they_name(tmp_path, closed_address) -> None:
    async def main():
        async with open_web(tmp_path / "d") as web:
            root, url = Actor(web), f"http://{closed_address}"
            keys = {"access_key": "key", "secret_key": "a-long-secret"}
            await root.do("targets", name="hook", kind="webhook", url=url)
            await root.do("targets", name="far", kind="s3", url=url, options=keys)
            await send(web, "versioning", VERSIONING)
            await send(web, "replication", REPLICATION.format("arn:aws:iam::000000000000:role/far"))
            headers = (("x-amz-skip-destination-validation", "true"),)
            await web.ask("PUT", "/box", (("notification", ""),), headers, NOTIFICATION.encode())
            await web.ask("PUT", "/box/merger-plan", body=b"1")

            async def shown(actor):
                responses = [await actor.api("GET", path) for path in PATHS]
                assert [status for status, _ in responses] == [200] * len(PATHS)
                return [str(body) for _, body in responses]

            async def is_failing():
                texts = await shown(root)
                return "merger-plan" in texts[0] and all(closed_address in text for text in texts)

            await until(is_failing)
            for number, more in enumerate([(), ("s3:ListBucket",), ("objstore:ListTargets",)]):
                user = await root.user(f"user{number}", allow([*STATUS, *more]))
                for text in await shown(user):
                    assert "To see it, you need" in text
                    assert "merger-plan" not in text
                    assert closed_address not in text
            more = ("s3:ListBucket", "objstore:ListTargets", "objstore:ExplainObject")
            admin = await root.user("admin", allow([*STATUS, *more]))
            assert all(closed_address in text for text in await shown(admin))

            manager = await root.user("manager", allow("objstore:ManageTargets"))
            for actor in (root, manager):
                _, body = await actor.api(
                    "POST", "targets/hook/skip", {"bucket": "box", "key": "x"}
                )
                assert ("merger-plan" in body["message"]) == (actor is root)

    anyio.run(main)


@pytest.mark.parametrize("name", ["replication", "logging", "cors", "website", "lifecycle"])
def test_a_value_beyond_the_limit_is_rejected_before_parsing(tmp_path, name) -> None:
    async def main():
        async with open_web(tmp_path / "d") as web:
            root = KINDS[name].root
            response = await send(web, name, f"<{root}><Role>{':' * 2049}</Role></{root}>")
            assert response.status == 400
            assert b"Role must not be longer than 2,048 characters" in response.body

    anyio.run(main)
