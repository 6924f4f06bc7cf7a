"""Notification rules for boto3, and the check that every deployment delivers events."""

from __future__ import annotations

from typing import Any

from objstore.testing.events import DEFAULT_EVENTS, EventReceiver
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until


def subscribe(s3: Any, bucket: str, *arns: str, **options: Any) -> None:
    """Send all creations and removals in a bucket to the targets. More than one needs MinIO's form of ARN."""
    rules = [{"QueueArn": arn, "Events": DEFAULT_EVENTS} for arn in arns]
    s3.put_bucket_notification_configuration(
        Bucket=bucket, NotificationConfiguration={"QueueConfigurations": rules}, **options
    )


def check_notifications(store: MixedCluster) -> None:
    """Writes through any node are delivered in order for each key, after an outage whose cause is reported."""
    first, last = store.client(0), store.client(store.nodes[-1])
    with EventReceiver() as receiver:
        target = {"name": "hook", "kind": "webhook", "url": receiver.url}
        arn = store.admin(0, "targets", "POST", target)["arn"]
        first.create_bucket(Bucket="events")
        subscribe(first, "events", arn)
        receiver.status = 503
        for key in "abcdef":
            last.put_object(Bucket="events", Key=key, Body=b"1")
            first.delete_object(Bucket="events", Key=key)

        def error() -> str:
            return str(store.admin(0, "buckets/events/change-feed")["consumers"][0]["error"])

        wait_until(lambda: "HTTP 503" in error(), "the cause of the outage")
        receiver.status = 200
        events = [(one["s3"]["object"]["key"], one["eventName"]) for one in receiver.wait(12)]
        names = ("ObjectCreated:Put", "ObjectRemoved:Delete")
        assert sorted(events, key=lambda event: event[0]) == [
            (key, name) for key in "abcdef" for name in names
        ]
        subscribe(first, "events")
