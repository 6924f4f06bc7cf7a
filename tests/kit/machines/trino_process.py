"""A single-node Trino with the Iceberg connector on loopback, and a client for its HTTP protocol."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

from objstore.testing.ports import free_port
from tests.kit.waiting import wait_until
from tests.needs import CLIENTS_CACHE, ROOT

_JVM_OPTIONS = (
    *("-Xmx2g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djdk.attach.allowAttachSelf=true"),
    *(
        "--add-modules=jdk.incubator.vector",
        "--enable-native-access=ALL-UNNAMED",
        "-Dfile.encoding=UTF-8",
    ),
)
_START_S = 300


class QueryError(Exception):
    """A failed statement. The text has the message of each cause."""


@dataclass(frozen=True)
class Trino:
    url: str

    def run(self, script: str) -> list[list[Any]]:
        """Run statements that are separated by semicolons. Return the rows of the last one."""
        return [self._execute(one) for one in script.split(";") if one.strip()][-1]

    def add_catalog(self, name: str, properties: Mapping[str, str]) -> None:
        """The properties are those of a file in `etc/catalog/`."""
        pairs = [
            f"\"{key}\" = '{value}'" for key, value in properties.items() if key != "connector.name"
        ]
        self.run(
            f"CREATE CATALOG {name} USING {properties['connector.name']} WITH ({', '.join(pairs)})"
        )

    def _execute(self, statement: str) -> list[list[Any]]:
        rows, url = [], f"{self.url}/v1/statement"
        body: bytes | None = statement.encode()
        headers = {"X-Trino-User": "test", "X-Trino-Catalog": "lake", "X-Trino-Schema": "shop"}
        while url:
            with build_opener(ProxyHandler({})).open(
                Request(url, body, headers), timeout=60
            ) as response:
                page = json.load(response)
            if "error" in page:
                messages, cause = [statement.strip()], page["error"]["failureInfo"]
                while cause:
                    messages.append(cause.get("message", cause["type"]))
                    cause = cause.get("cause")
                raise QueryError("\n".join(messages))
            rows += page.get("data", [])
            url, body = page.get("nextUri"), None
        return rows


def _install_plugin(jars: Path, plugin: Path) -> None:
    """The connector's library jar lacks the service descriptor by which Trino finds a plugin."""
    services = plugin / "descriptor/META-INF/services"
    services.mkdir(parents=True)
    (services / "io.trino.spi.Plugin").write_text("io.trino.plugin.iceberg.IcebergPlugin")
    for jar in jars.iterdir():
        (plugin / jar.name).symlink_to(jar)


@contextmanager
def running_trino(folder: Path) -> Iterator[Trino]:
    """Yield a server without catalogs. Its environment has no AWS keys, so it depends on vended credentials."""
    port, jars, log = free_port(), CLIENTS_CACHE / "trino/jars", folder / "log"
    _install_plugin(jars, folder / "plugin/iceberg")
    settings = {
        "node.environment": "test",
        "node.bind-ip": "127.0.0.1",
        "node.internal-address": "127.0.0.1",
        "http-server.http.port": port,
        "http-server.log.enabled": "false",
        "discovery.uri": f"http://127.0.0.1:{port}",
        "catalog.management": "dynamic",
        "catalog.store": "memory",
        "web-ui.enabled": "false",
    }
    (folder / "config").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    command = [
        f"{CLIENTS_CACHE}/jdk/bin/java",
        *_JVM_OPTIONS,
        f"-Duser.home={folder}",
        "-Dconfig=config",
        "-cp",
        f"{jars}/*",
    ]
    with (
        log.open("w") as file,
        subprocess.Popen(
            [*command, ROOT / "tests/clients/trino/Launcher.java"],
            cwd=folder,
            env={"AWS_EC2_METADATA_DISABLED": "true", "LANG": "C.UTF-8"},
            stdout=file,
            stderr=file,
        ) as process,
    ):
        try:
            wait_until(
                lambda: process.poll() is not None or "SERVER STARTED" in log.read_text(),
                "Trino",
                _START_S,
            )
            assert process.poll() is None, log.read_text()[-5000:]
            yield Trino(f"http://127.0.0.1:{port}")
        finally:
            process.kill()
