"""Translation of MINIO_NOTIFY_* variables."""

from __future__ import annotations

import pytest

from objstore.config.minio.notify import TargetSettings, notify_targets, settings_of, translate
from objstore.config.minio.variables import MinioVariables
from objstore.model.startup import StartupError
from objstore.model.targets import target_name


def variables(text):
    pairs = (word.split("=", 1) for word in text.split())
    return MinioVariables({f"MINIO_NOTIFY_{name}": value for name, value in pairs})


@pytest.mark.parametrize(
    ("text", "arn", "url", "options"),
    [
        (
            "WEBHOOK_ENABLE=on WEBHOOK_ENDPOINT='http://app/in' WEBHOOK_AUTH_TOKEN=t",
            "_:webhook",
            "http://app/in",
            {"auth_token": "t"},
        ),
        (
            "NATS_ENABLE_a_1=on NATS_ADDRESS_a_1=n:4222 NATS_SUBJECT_a_1=s NATS_TLS_a_1=on",
            "a_1:nats",
            "tls://n:4222",
            {"subject": "s", "jetstream": "off"},
        ),
        (
            "REDIS_ENABLE_R=on REDIS_ADDRESS_R=r:6379 REDIS_KEY_R=k",
            "R:redis",
            "redis://r:6379",
            {"key": "k", "layout": "namespace"},
        ),
        (
            "AMQP_ENABLE_1=on AMQP_URL_1=amqp://u:p@q:5672 AMQP_EXCHANGE_1=e AMQP_DURABLE_1=true",
            "1:amqp",
            "amqp://u:p@q:5672",
            {"exchange": "e", "durable": "on", "mandatory": "off"},
        ),
        (
            "MQTT_ENABLE=on MQTT_BROKER=tcp://m:1883 MQTT_TOPIC=t MQTT_QOS=0",
            "_:mqtt",
            "mqtt://m:1883",
            {"topic": "t", "qos": "1"},
        ),
        (
            "KAFKA_ENABLE=on KAFKA_BROKERS=a:1,b:2 KAFKA_TOPIC=t KAFKA_SASL=on KAFKA_SASL_MECHANISM=sha512",
            "_:kafka",
            "kafka://a:1,b:2",
            {"topic": "t", "sasl_mechanism": "SCRAM-SHA-512"},
        ),
    ],
)
def test_each_kind(text, arn, url, options):
    given = variables(text)
    (target,) = notify_targets(given)
    assert (target.arn(""), target.url) == (f"arn:minio:sqs::{arn}", url)
    assert target.options == options | {"format": "minio"}
    assert target_name(f"arn:minio:sqs:us-east-1:{arn}") == target.name
    assert not given.ignored()
    settings = settings_of(target)
    again = translate(target.kind, "", TargetSettings(lambda key: settings.get(key, "")))
    assert (again.url, again.options) == (target.url, target.options)


def test_disabled_targets_and_other_kinds_are_reported_as_ignored():
    given = variables("WEBHOOK_ENABLE=off WEBHOOK_ENDPOINT=http://a MYSQL_ENABLE=on")
    assert not notify_targets(given)
    assert given.ignored() == ["MINIO_NOTIFY_MYSQL_ENABLE", "MINIO_NOTIFY_WEBHOOK_ENDPOINT"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("WEBHOOK_ENABLE_A=on WEBHOOK_ENDPOINT=http://a", "ENDPOINT_A is not set"),
        ("WEBHOOK_ENABLE=on WEBHOOK_ENDPOINT=app:80", "must be like"),
        ("WEBHOOK_ENABLE=on WEBHOOK_CLIENT_CERT=c.pem", "CLIENT_CERT is not supported"),
        ("NATS_ENABLE=on NATS_ADDRESS=n NATS_SUBJECT=s NATS_CERT_AUTHORITY=/", "cannot read"),
    ],
)
def test_invalid_variables_stop_the_start(text, message):
    with pytest.raises(StartupError, match=message):
        notify_targets(variables(text))
