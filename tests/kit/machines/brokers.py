"""Real message brokers as child processes on loopback ports, each with a way to read what it has stored."""

from __future__ import annotations

import asyncio
import base64
import getpass
import os
import signal
import socket
import ssl
import subprocess
import uuid
from abc import ABC, abstractmethod
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Self

import aio_pika
import aiokafka
import aiomqtt
import nats
import redis

from objstore.testing.endpoint import TlsFiles
from objstore.testing.ports import free_port
from tests import needs
from tests.kit.waiting import wait_until

PASSWORD = "broker-secret"


class Broker(ABC):
    """A broker that keeps the messages of `events` on disk. `prepare` must run before the first is published."""

    kind: ClassVar[str]
    options: ClassVar[dict[str, str]]

    def __init__(self, folder: Path, tls: TlsFiles | None = None) -> None:
        self.tls = tls
        """With TLS, Kafka also requires SASL. NATS then has no plain port; the others keep theirs for `prepare` and `read`."""
        self.tls_port = free_port()
        self.folder = folder / self.kind
        self.folder.mkdir()
        self.port = free_port()
        self.url = f"{self.kind}://127.0.0.1:{self.port}"
        self.environment: dict[str, str] = {}
        self._process: subprocess.Popen[bytes] | None = None

    @abstractmethod
    def command(self) -> list[str]: ...

    async def prepare(self) -> None:  # noqa: B027 - optional
        """Create the stream, queue or subscription."""

    @abstractmethod
    async def read(self) -> list[bytes]:
        """Return all messages so far, in order."""

    def start(self) -> None:
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                self.command(),
                cwd=self.folder,
                env=os.environ | self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def wait_ready(self) -> None:
        log = partial((self.folder / "log").read_text, errors="replace")

        def is_listening() -> bool:
            assert self._process is not None
            assert self._process.poll() is None, log()
            with suppress(OSError):
                for port in (self.port, self.tls_port) if self.tls else (self.port,):
                    socket.create_connection(("127.0.0.1", port), 1).close()
                return True
            return False

        wait_until(is_listening, log)

    def kill(self) -> None:
        if self._process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            self._process = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


class Nats(Broker):
    kind = "nats"
    login = ("--auth", PASSWORD)
    options: ClassVar = {"subject": "events", "token": PASSWORD}

    def command(self) -> list[str]:
        listen = ["-a", "127.0.0.1", "-p", str(self.port), *self.login]
        if self.tls:
            self.tls_port = self.port
            listen += ["--tls", "--tlscert", str(self.tls.cert), "--tlskey", str(self.tls.key)]
        return [needs.program("nats-server"), *listen, "-js", "-sd", str(self.folder)]

    async def _connect(self) -> Any:
        context = self.tls and ssl.create_default_context(cafile=self.tls.authority)
        return await nats.connect(self.url, token=PASSWORD, tls=context)

    async def prepare(self) -> None:
        async with await self._connect() as client:
            await client.jetstream().add_stream(name="events", subjects=["events"])

    async def read(self) -> list[bytes]:
        async with await self._connect() as client:
            stream = client.jetstream()
            count = (await stream.stream_info("events")).state.messages
            subscription = await stream.subscribe("events", ordered_consumer=True)
            return [(await subscription.next_msg(60)).data for _ in range(count)]


class Redis(Broker):
    kind = "redis"
    options: ClassVar = {"key": "events", "password": PASSWORD}

    def command(self) -> list[str]:
        listen = ["--bind", "127.0.0.1", "--port", str(self.port), "--requirepass", PASSWORD]
        if self.tls:
            listen += ["--tls-port", str(self.tls_port), "--tls-auth-clients", "no"]
            listen += ["--tls-cert-file", str(self.tls.cert), "--tls-key-file", str(self.tls.key)]
        return [needs.program("redis-server"), *listen, "--appendonly", "yes", "--save", ""]

    def client(self) -> Any:
        return redis.Redis("127.0.0.1", self.port, password=PASSWORD, protocol=2)

    async def read(self) -> list[bytes]:
        with self.client() as client:
            return [fields[b"event"] for _, fields in client.xrange("events")]


class _DrainedBroker(Broker):
    """A broker that forgets each message once it is read."""

    def __init__(self, folder: Path, tls: TlsFiles | None = None) -> None:
        super().__init__(folder, tls)
        self.received: list[bytes] = []


class Mosquitto(_DrainedBroker):
    kind = "mqtt"
    more_settings: tuple[str, ...] = ()
    options: ClassVar = {"topic": "events"}

    def command(self) -> list[str]:
        lines = [f"listener {self.port} 127.0.0.1", "allow_anonymous true", "max_queued_messages 0"]
        lines += self.more_settings
        if (
            self.tls
        ):  # Started as root, it would otherwise change to a user that cannot read the key.
            lines += [f"user {getpass.getuser()}", f"listener {self.tls_port} 127.0.0.1"]
            lines += [f"certfile {self.tls.cert}", f"keyfile {self.tls.key}"]
        (self.folder / "conf").write_text("\n".join(lines) + "\n")
        return [needs.program("mosquitto"), "-c", "conf"]

    def _client(self) -> aiomqtt.Client:
        received = self.received

        class Recorder(asyncio.Queue[aiomqtt.Message]):
            """The client acknowledges a message on arrival, even while it disconnects, so it is recorded then."""

            def put_nowait(self, item: aiomqtt.Message) -> None:
                received.append(item.payload)

        return aiomqtt.Client(
            "127.0.0.1", self.port, identifier="reader", clean_session=False, queue_type=Recorder
        )

    async def prepare(self) -> None:
        async with self._client() as client:
            await client.subscribe("events", 1)

    async def read(self) -> list[bytes]:
        async with self._client():
            await asyncio.sleep(0.3)
        return self.received


class RabbitMq(_DrainedBroker):
    kind = "amqp"
    options: ClassVar = {"routing_key": "events"}

    def command(self) -> list[str]:
        (self.folder / "plugins").write_text("[].")
        lines = [f"listeners.tcp.1 = 127.0.0.1:{self.port}"]
        if self.tls:
            lines += [
                f"listeners.ssl.1 = 127.0.0.1:{self.tls_port}",
                f"ssl_options.certfile = {self.tls.cert}",
                f"ssl_options.keyfile = {self.tls.key}",
            ]
        (self.folder / "rabbitmq.conf").write_text("\n".join(lines) + "\n")
        self.environment = self.environment or {
            "HOME": str(self.folder),
            "ERL_EPMD_PORT": str(free_port()),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "RABBITMQ_NODENAME": "test@localhost",
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_CONFIG_FILE": str(self.folder / "rabbitmq.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(self.folder / "plugins"),
            "RABBITMQ_MNESIA_BASE": str(self.folder / "data"),
            "RABBITMQ_LOG_BASE": str(self.folder),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none "
            "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
        }
        # Erlang would start its port mapper as a daemon, which outlives the process group.
        return ["sh", "-c", f"epmd & exec {needs.RABBITMQ}"]

    async def prepare(self) -> None:
        await self.read()

    async def read(self) -> list[bytes]:
        async with await aio_pika.connect(self.url) as connection:
            queue = await (await connection.channel()).declare_queue("events", durable=True)
            while message := await queue.get(no_ack=True, fail=False):
                self.received.append(message.body)
        return self.received


class Kafka(Broker):
    kind = "kafka"
    more_settings = ""
    options: ClassVar = {"topic": "events"}

    def command(self) -> list[str]:
        jars = f"{needs.CLIENTS_CACHE}/kafka/jars/*"
        java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", jars]
        settings = self.folder / "server.properties"
        if not settings.exists():
            controller = f"127.0.0.1:{free_port()}"
            secure = f",SASL_SSL://127.0.0.1:{self.tls_port}" if self.tls else ""
            settings.write_text(
                "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n"
                f"listeners=PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://{controller}{secure}\n"
                f"controller.quorum.voters=1@{controller}\nlog.dirs={self.folder}/data\n"
                "log.cleaner.dedupe.buffer.size=2097152\nbroker.session.timeout.ms=3000\n"
                "broker.heartbeat.interval.ms=500\n" + self._sasl_settings() + self.more_settings
            )
            cluster = base64.b64encode(uuid.uuid4().bytes, b"AB").decode().rstrip("=")
            tool = [*java, "kafka.tools.StorageTool", "format", "-t", cluster, "-c", str(settings)]
            for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512") if self.tls else ():
                tool += ["--add-scram", f"{mechanism}=[name=ann,password={PASSWORD}]"]
            subprocess.run(tool, check=True, capture_output=True)
        return [*java, "kafka.Kafka", str(settings)]

    def _sasl_settings(self) -> str:
        if not self.tls:
            return ""
        keystore = self.folder / "keystore.pem"
        keystore.write_text(self.tls.key.read_text() + self.tls.cert.read_text())
        listener, package = "listener.name.sasl_ssl", "org.apache.kafka.common.security"
        scram = f"sasl.jaas.config={package}.scram.ScramLoginModule required;"
        return (
            f"ssl.keystore.type=PEM\nssl.keystore.location={keystore}\n"
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL\n"
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512\n"
            f'{listener}.plain.sasl.jaas.config={package}.plain.PlainLoginModule required user_ann="{PASSWORD}";\n'
            f"{listener}.scram-sha-256.{scram}\n{listener}.scram-sha-512.{scram}\n"
        )

    async def prepare(self) -> None:
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=f"127.0.0.1:{self.port}") as client:
            await client.partitions_for("events")

    async def read(self) -> list[bytes]:
        partition, bodies = aiokafka.TopicPartition("events", 0), []
        async with aiokafka.AIOKafkaConsumer(
            bootstrap_servers=f"127.0.0.1:{self.port}", auto_offset_reset="earliest"
        ) as client:
            client.assign([partition])
            for _ in range((await client.end_offsets([partition]))[partition]):
                bodies.append((await client.getone()).value)  # noqa: PERF401 - awaits
        return bodies


BROKERS: dict[str, type[Broker]] = {
    "nats": Nats,
    "redis": Redis,
    "mqtt": Mosquitto,
    "amqp": RabbitMq,
    "kafka": Kafka,
}
"""By the kind of target, which is also the name of the prerequisite."""
