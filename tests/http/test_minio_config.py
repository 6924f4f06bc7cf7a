"""`mc admin config` and `mc admin service` in process. `tests/clients/test_mc_events.py` runs the real client."""

from __future__ import annotations

import json

import pytest

from objstore.api.minio import app
from objstore.api.minio import body_encryption as encryption
from objstore.api.minio.config_line import ConfigLine
from objstore.api.minio.config_targets import changed_target, shown_line
from objstore.model.errors import InvalidArgument
from objstore.model.targets import Target
from objstore.testing.events import EventReceiver
from objstore.testing.ports import free_port
from tests.http.test_notifications import CREATED, configure, failure, rule
from tests.kit.clients.minio_admin import Admin, allow, cheap_key

ARN = "arn:minio:sqs::one:webhook"


@pytest.fixture
def story(run, monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)

    def tell(play):
        with EventReceiver() as receiver:
            run(lambda web: play(Admin(web), receiver.url))

    return tell


async def rejection(admin, line):
    body = encryption.encrypt(cheap_key(admin.web.client.secret_key), line.encode())
    answer = await admin.web.ask("PUT", "/minio/admin/v3/set-config-kv", body=body)
    assert answer.status in {400, 501}
    return json.loads(answer.body)["Message"]


async def targets(admin):
    answer = await admin.web.ask("GET", "/_/api/v1/targets", [("probe", "false")])
    return {one["name"]: one for one in json.loads(answer.body)["targets"]}


def test_a_target_is_changed_disabled_and_removed(story):
    @story
    async def _(root, url):
        line = f"notify_webhook:one endpoint={url}?key=hidden auth_token=Basic aGlkZGVu=="
        assert await root("set-config-kv", line) is None
        shown = await root("get-config-kv", key="notify_webhook")
        assert shown.decode() == f"notify_webhook:one enable=on endpoint={url}?REDACTED \n"

        assert await root("set-config-kv", "notify_webhook:one enable=off") is None
        assert (await root("info"))["sqsARN"] == []
        assert b"enable=off" in await root("get-config-kv", key="notify_webhook:one")
        assert await root("set-config-kv", "notify_webhook:one enable=on") is None
        assert (await root("info"))["sqsARN"] == [ARN]
        assert [one["secrets"] for one in (await targets(root)).values()] == [["auth_token"]]

        assert await root("del-config-kv", "notify_webhook:one auth_token") is None
        assert (await targets(root))["webhook-one"]["secrets"] == []
        assert await root("del-config-kv", "notify_webhook:one") is None
        assert await targets(root) == {}
        assert await root("del-config-kv", "notify_webhook:one") == "XMinioConfigError"
        assert await root("get-config-kv", key="notify_webhook:one") == "XMinioConfigError"


def changed(old, text):
    line = ConfigLine.parse(text)
    return changed_target(line, old, line.pairs())


@pytest.mark.parametrize(
    ("kind", "url", "options"),
    [
        ("webhook", "http://ann:hidden@app/e?a=hidden&c=d", {"auth_token": "hidden"}),
        ("amqp", "amqp://ann:hidden@broker/vhost?heartbeat=5", {"exchange": "a b=c"}),
        ("nats", "tls://hidden@broker", {"subject": "s", "token": "hidden"}),
        ("redis", "rediss://:hidden@cache/2", {"key": "k"}),
        ("mqtt", "mqtt://ann:hidden@broker", {"topic": "t", "password": "hidden"}),
        ("kafka", "kafkas://a,b", {"topic": "t", "username": "ann", "password": "hidden"}),
    ],
)
def test_setting_the_shown_line_changes_nothing(kind, url, options):
    old = Target(f"{kind}-one", kind, url, options)
    shown = shown_line(old)
    assert "hidden" not in shown
    assert changed(old, shown) == old
    assert changed(old, f"{shown.strip()} queue_limit=5").url == url


def test_a_redacted_value_stays_with_its_target_and_host():
    old, start = (
        Target("webhook-one", "webhook", "http://a:b@app/e?c=d"),
        "notify_webhook:one endpoint=http://",
    )
    assert changed(old, f"{start}REDACTED@app/new?REDACTED").url == "http://a:b@app/new?c=d"
    assert changed(old, f"{start}app/e").url == "http://app/e"
    for stored, rest in (
        (old, "other/e?REDACTED"),
        (old, "app/e?REDACTED&x=1"),
        (None, "REDACTED@app"),
    ):
        with pytest.raises(InvalidArgument, match="Give the real value"):
            changed(stored, start + rest)


def test_a_disabled_target_is_reported_until_a_line_enables_it(story):
    @story
    async def _(root, url):
        await root("set-config-kv", f"notify_webhook:one endpoint={url}")
        await configure(root.web, rule(CREATED, arn=ARN))
        await root("set-config-kv", "notify_webhook:one enable=off")
        await root.web.ask("PUT", "/box/k")
        await failure(root.web, "the target webhook-one is disabled")
        await root("set-config-kv", f"notify_webhook:one endpoint={url}")
        assert (await root("info"))["sqsARN"] == [ARN]


def test_a_change_keeps_the_options_that_minio_lacks(story):
    @story
    async def _(root, url):
        options = {"buckets": "logs-*", "batch": "5"}
        new = {"name": "webhook-one", "kind": "webhook", "url": url, "options": options}
        await root.web.ask("POST", "/_/api/v1/targets", body=json.dumps(new).encode())
        assert await root("set-config-kv", "notify_webhook:one auth_token=t") is None
        assert (await targets(root))["webhook-one"]["options"].items() >= options.items()


def test_a_rejected_line_changes_nothing_and_says_what_to_do(story):
    @story
    async def _(root, url):
        await root("set-config-kv", f"notify_webhook:one endpoint={url} auth_token=t")
        before, offline = await targets(root), f"http://127.0.0.1:{free_port()}/"
        for line, advice in {
            f"notify_webhook:two endpoint={offline}": "target add",
            f"notify_webhook:one endpoint={offline}": "Give auth_token again",
            f"notify_webhook:one endpont={url}": "Use endpoint, auth_token",
            "notify_webhook:one auth_token_file=token.txt": "has no key",
            "notify_webhook:one client_cert=c.pem": "password or token",
            "notify_webhook:one enable=maybe": "neither `on` nor `off`",
            "notify_webhook:two queue_limit=5": "endpoint is not set",
            f"notify_webhook:one.disabled endpoint={url}": "must not end in",
            "notify_nats:one address=n subject=s cert_authority=ca.pem": "the option `ca`",
            "notify_postgres:one table=events": "notify_kafka",
            "identity_openid config_url=https://id": "MINIO_IDENTITY_OPENID_CONFIG_URL",
            "audit_webhook:one endpoint=http://log": "OBJSTORE_AUDIT_LOG",
            "scanner speed=slow": "remove this command",
        }.items():
            assert advice in await rejection(root, line), line
        assert await targets(root) == before


def test_targets_need_their_own_permission(story):
    @story
    async def _(root, url):
        line = f"notify_webhook:one endpoint={url}"
        other = await root.user("other", allow("objstore:*Compression", Resource="*"))
        assert await other("set-config-kv", line) == "AccessDenied"
        assert await other("get-config-kv", key="notify_webhook") == "AccessDenied"
        assert await other("del-config-kv", "notify_webhook") == "AccessDenied"
        script = await root.user("script", allow("admin:ConfigUpdate", "admin:ServiceRestart"))
        assert await script("set-config-kv", line) is None
        assert len((await script("service", action="restart"))["results"]) == 1
        assert await root("service", action="stop") == "NotImplemented"
