"""Notifications to real brokers: the events of each key arrive in order, also after the broker was killed."""

from __future__ import annotations

import asyncio
import getpass
import json
from collections import defaultdict

import aio_pika
import pytest
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

from objstore.model.targets import KINDS, Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.senders.pool import send_once
from objstore.outbound.senders.sender import Message
from objstore.testing import S3Server
from objstore.testing.own_client import OwnClient
from objstore.testing.ports import free_port
from objstore.testing.raw_client import RawCall
from tests.kit.clients.certificates import make_certificates
from tests.kit.clients.notifications import subscribe
from tests.kit.machines.brokers import BROKERS, PASSWORD, Kafka, Mosquitto, Nats, RabbitMq, Redis
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system
SLOW = ("amqp", "kafka")
"""These take 5 seconds or more to start."""
REQUIRE = {
    "nats": lambda: require("nats"),
    "redis": lambda: require("redis"),
    "mqtt": lambda: require("mqtt"),
    "amqp": lambda: require("amqp"),
    "kafka": lambda: require("kafka"),
}
"""Spelled out, because tests/tidy searches for the name of each prerequisite."""
CASES = [
    *(pytest.param(kind, kind not in SLOW, id=kind) for kind in BROKERS),
    *(pytest.param(kind, True, id=f"{kind}-killed", marks=pytest.mark.extended) for kind in SLOW),
]


@pytest.fixture(scope="module")
def store():
    with S3Server(syncs=False) as server:
        yield server


def admin(server, method, path, document=None):
    body = b"" if document is None else json.dumps(document).encode()
    with OwnClient(server) as client:
        return json.loads(client.ask(RawCall(method, f"/_/api/v1/{path}", body=body)).body)


def add(server, name, broker, **options):
    target = {"name": name, "kind": broker.kind, "url": broker.url}
    return admin(server, "POST", "targets", target | {"options": broker.options | options})


def is_online(server, name):
    targets = admin(server, "GET", "targets")["targets"]
    return any((one["name"], one["status"]) == (name, "online") for one in targets)


def status(server, bucket):
    return admin(server, "GET", f"buckets/{bucket}/change-feed")["consumers"][0]


def sizes(broker):
    """Return the object sizes of each key's events, without duplicates."""
    found = defaultdict(dict)
    for body in asyncio.run(broker.read()):
        for record in json.loads(body).get("Records", ()):
            found[record["s3"]["object"]["key"]][record["s3"]["object"]["size"]] = None
    return {key: list(values) for key, values in found.items()}


@pytest.mark.parametrize(("kind", "kills"), CASES)
def test_events_arrive_in_order(kind, kills, store, tmp_path):
    REQUIRE[kind]()
    s3, bucket = store.client(), f"{kind}-{kills:d}"
    s3.create_bucket(Bucket=bucket)

    def write(numbers):
        for size in numbers:
            for key in "abc":
                s3.put_object(Bucket=bucket, Key=key, Body=bytes(size))

    def expect(count):
        wanted = {key: list(range(count)) for key in "abc"}
        wait_until(lambda: sizes(broker) == wanted, f"the events in {kind}")

    with BROKERS[kind](tmp_path) as broker:
        broker.wait_ready()
        asyncio.run(broker.prepare())
        added = add(store, bucket, broker, timeout="5" if kills else "60")
        wait_until(lambda: is_online(store, bucket), "the probe, which has a short time limit")
        subscribe(s3, bucket, added["arn"])
        write(range(10))
        expect(10)
        if kills:
            broker.kill()
            write(range(10, 30))
            wait_until(lambda: str(broker.port) in status(store, bucket)["error"], "the cause")
            store.kill()
            broker.start()
            broker.wait_ready()
            asyncio.run(broker.prepare())
            store.start()
            expect(30)
        if kind == "amqp":
            add(store, f"{bucket}-unbound", broker, routing_key="unbound")
            result = admin(store, "POST", f"targets/{bucket}-unbound/test", {})
            assert "no queue is bound" in result["error"]
        subscribe(s3, bucket)


def send(broker, *messages, **options):
    target = Target("t", broker.kind, broker.url, broker.options | options)
    return asyncio.run(send_once(target, messages))


@pytest.mark.extended
@pytest.mark.parametrize("kind", BROKERS)
def test_tls_needs_a_trusted_certificate_for_the_host(kind, store, tmp_path):
    REQUIRE[kind]()
    files = make_certificates(tmp_path, names=("broker.example",))
    ca, login = files.authority.read_text(), {}
    mechanisms = [{}]
    if kind == "kafka":
        login = {"username": "ann", "password": PASSWORD}
        mechanisms = [
            {"sasl_mechanism": name} for name in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
        ]

    def problem(host="127.0.0.1", **options):
        url = f"{KINDS[kind].schemes[1]}://{host}:{broker.tls_port}"
        target = {"name": "secure", "kind": kind, "url": url, "replace": True}
        admin(store, "POST", "targets", target | {"options": broker.options | login | options})
        return admin(store, "POST", "targets/secure/test", {})["error"]

    with BROKERS[kind](tmp_path, files) as broker:
        broker.wait_ready()
        asyncio.run(broker.prepare())
        for options in mechanisms:
            assert problem(ca=ca, **options) == ""
        assert "certificate" in problem()
        assert "certificate" in problem("localhost", ca=ca)
        for options in mechanisms if login else ():
            assert "Authentication failed" in problem(ca=ca, password="wrong", **options)
        admin(store, "DELETE", "targets/secure")
        wait_until(lambda: len(asyncio.run(broker.read())) == len(mechanisms), "the messages")


@pytest.mark.extended
def test_kafka_compacted_and_missing_topics(tmp_path):
    require("kafka")

    async def create_topic():
        client = AIOKafkaAdminClient(bootstrap_servers=f"127.0.0.1:{broker.port}")
        await client.start()
        await client.create_topics([NewTopic("events", 1, 1, None, {"cleanup.policy": "compact"})])
        await client.close()

    broker = Kafka(tmp_path)
    broker.more_settings = "auto.create.topics.enable=false\n"
    with broker:
        broker.wait_ready()
        asyncio.run(create_topic())
        send(broker, Message("", b"test"), timeout="60")
        with pytest.raises(OutboundError, match="the topic missing does not exist"):
            send(broker, Message("b/k", b"1"), topic="missing", timeout="3")


@pytest.mark.extended
def test_amqp_headers_of_minio_and_rejections(tmp_path):
    require("amqp")
    headers = {"minio-bucket": "b", "minio-event": "s3:ObjectCreated:Put"}
    body = b'{"EventName":"s3:ObjectCreated:Put"}'

    async def bind_short_queue():
        async with await aio_pika.connect(broker.url) as connection:
            channel = await connection.channel()
            limits = {"x-max-length": 1, "x-overflow": "reject-publish"}
            queue = await channel.declare_queue("short", durable=True, arguments=limits)
            await queue.bind("amq.headers", arguments=headers)

    with RabbitMq(tmp_path) as broker:
        broker.wait_ready()
        asyncio.run(bind_short_queue())
        options = {"exchange": "amq.headers", "format": "minio"}
        send(broker, Message("b/k", body), **options)
        with pytest.raises(OutboundError, match="may be full"):
            send(broker, Message("b/k", body), **options)
        with pytest.raises(OutboundError, match="no queue is bound"):
            send(broker, Message("other/k", body), **options)
        broker.url += "/missing"
        with pytest.raises(OutboundError, match="virtual host"):
            send(broker)


def test_nats_tls_scheme_never_falls_back_to_plain_text(tmp_path):
    require("nats")
    with Nats(tmp_path) as broker:
        broker.wait_ready()
        broker.url = broker.url.replace("nats", "tls")
        with pytest.raises(OutboundError, match="secure connection"):
            send(broker)


def test_nats_reports_rejections_and_publishes_without_jetstream(tmp_path):
    require("nats")
    with Nats(tmp_path) as broker:
        broker.wait_ready()
        with pytest.raises(OutboundError, match="Authorization Violation"):
            send(broker, token="wrong")
        with pytest.raises(OutboundError, match="no JetStream stream stores events"):
            send(broker, Message("b/k", b"0"))
        asyncio.run(broker.prepare())
        send(broker, Message("b/k", b"1"), Message("b/k", b"2"), jetstream="off")
        wait_until(lambda: asyncio.run(broker.read()) == [b"1", b"2"], "the messages")


def test_redis_layouts_of_minio(store, tmp_path):
    require("redis")
    s3 = store.client()
    with Redis(tmp_path) as broker, broker.client() as client:
        broker.wait_ready()
        with pytest.raises(OutboundError, match="invalid username-password"):
            send(broker, password="wrong")
        for layout in ("namespace", "access"):
            s3.create_bucket(Bucket=layout)
            subscribe(s3, layout, add(store, layout, broker, key=layout, layout=layout)["arn"])
            s3.put_object(Bucket=layout, Key="gone")
            s3.put_object(Bucket=layout, Key="kept", Body=b"123")
            s3.delete_object(Bucket=layout, Key="gone")
        wait_until(lambda: client.hkeys("namespace") == [b"namespace/kept"], "the hash")
        (record,) = json.loads(client.hget("namespace", "namespace/kept"))["Records"]
        assert record["s3"]["object"]["size"] == 3
        wait_until(lambda: client.llen("access") == 3, "the list")
        (entry,) = json.loads(client.lindex("access", -1))
        assert entry["EventTime"] == entry["Event"][0]["eventTime"]


def test_redis_namespace_lists_the_current_versions(store, tmp_path):
    require("redis")
    s3, bucket = store.client(), "history"
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    def put(key, size):
        return s3.put_object(Bucket=bucket, Key=key, Body=bytes(size))["VersionId"]

    def delete(key, **version):
        return s3.delete_object(Bucket=bucket, Key=key, **version)["VersionId"]

    with Redis(tmp_path) as broker, broker.client() as client:
        broker.wait_ready()
        client.set("text", "1")
        with pytest.raises(OutboundError, match="WRONGTYPE"):
            send(broker, Message("", b"test"), key="text", layout="namespace")
        subscribe(s3, bucket, add(store, bucket, broker, layout="namespace")["arn"])
        first = {key: put(key, 1) for key in ("deleted", "pruned", "reverted", "undeleted", "gone")}
        delete("deleted")
        put("pruned", 2)
        for key in ("deleted", "pruned", "gone"):
            delete(key, VersionId=first[key])
        delete("reverted", VersionId=put("reverted", 2))
        delete("undeleted", VersionId=delete("undeleted"))
        put("last", 3)
        wait_until(lambda: client.hexists("events", "history/last"), "the last event")
        listed = [json.loads(one)["Records"][0]["s3"]["object"] for one in client.hvals("events")]
        expected = {"pruned": 2, "reverted": 1, "undeleted": 1, "last": 3}
        assert {one["key"]: one["size"] for one in listed} == expected
        subscribe(s3, bucket)


@pytest.mark.parametrize("qos", "12")
def test_mqtt_reports_dropped_events_and_obeys_the_brokers_limits(qos, tmp_path):
    require("mqtt")
    broker = Mosquitto(tmp_path)
    (broker.folder / "acl").write_text("topic events\nuser ann\ntopic private\n")
    limits = ("max_inflight_messages 2", "max_packet_size 1000")
    broker.more_settings = (f"user {getpass.getuser()}", "acl_file acl", *limits)
    with broker:
        broker.wait_ready()
        asyncio.run(broker.prepare())
        with pytest.raises(OutboundError, match="rejected the event: not authorized"):
            send(broker, Message("b/k", b"1"), topic="private", qos=qos)
        send(broker, Message("b/k", b"1"), topic="private", qos=qos, username="ann", password="any")
        with pytest.raises(OutboundError, match="limit of 1000 bytes"):
            send(broker, Message("b/k", bytes(1000)), qos=qos)
        bodies = [b"%0200d" % number for number in range(10)]
        assert send(broker, *(Message(body.decode(), body) for body in bodies), qos=qos) == ""
        wait_until(lambda: set(asyncio.run(broker.read())) == set(bodies), "the messages")


def test_nats_reports_a_denied_subject_and_warns_of_weak_acknowledgements(store, tmp_path):
    """Its MQTT listener speaks only version 3.1.1."""
    require("nats")
    broker, mqtt_port = Nats(tmp_path), free_port()
    user = {"user": "ann", "password": PASSWORD, "permissions": {"publish": {"deny": "private"}}}
    settings = {
        "server_name": "test",
        "authorization": {"users": [user]},
        "mqtt": {"listen": f"127.0.0.1:{mqtt_port}"},
    }
    (broker.folder / "conf").write_text(json.dumps(settings, indent=1))
    broker.login, broker.options = ("-c", "conf"), {"username": "ann", "password": PASSWORD}
    with broker:
        broker.wait_ready()
        for jetstream in ("on", "off"):
            with pytest.raises(OutboundError, match="permissions violation"):
                send(broker, Message("b/k", b"1"), subject="private", jetstream=jetstream)
        assert "no subscriber" in send(broker, subject="events", jetstream="off")
        broker.kind, broker.url = "mqtt", f"mqtt://127.0.0.1:{mqtt_port}"
        add(store, "old", broker, topic="events")
        result = admin(store, "POST", "targets/old/test", {})
        assert result["is_ok"], result
        assert "does not support MQTT 5" in result["warning"]
        with pytest.raises(OutboundError, match="rejected the login"):
            send(broker, topic="events", password="wrong")
