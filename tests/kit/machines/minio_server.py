"""A real MinIO server on the loopback interface, or a cluster on simulated hosts."""

from __future__ import annotations

import http.client
import os
import shutil
import ssl
import subprocess
from collections.abc import Sequence
from contextlib import closing, suppress
from itertools import cycle
from pathlib import Path
from typing import Any, Self

import boto3
from botocore.exceptions import ClientError

from objstore.testing.ports import free_port
from objstore.testing.server import TlsFiles
from tests.kit.machines.hosts import Hosts
from tests.kit.waiting import wait_until

__all__ = ["MinioServer"]


class MinioServer:
    """Runs `minio` from the directory `programs`, with its data and settings below `directory`.

    `binary` selects another release. Changes to `binary`, `environment`, `options` and `pools` apply at the next start.
    `MINIO_ERASURE_SET_DRIVE_COUNT` divides each pool into several erasure sets.
    """

    access_key = "minio-root"
    secret_key = "minio-root-password"

    def __init__(
        self,
        programs: Path,
        directory: Path,
        drives: int = 1,
        *,
        binary: Path | None = None,
    ) -> None:
        self._programs, self._directory = programs, directory
        self._nodes: dict[str, Sequence[str]] = {f"127.0.0.1:{free_port()}": ()}
        """The command prefix of each node, by its address."""
        self._processes: list[subprocess.Popen[bytes]] = []
        self._authority: str | None = None
        self.binary = binary or programs / "minio"
        self.options: list[str] = []
        self.endpoint_url = f"http://{next(iter(self._nodes))}"
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "MINIO_ROOT_USER": self.access_key,
            "MINIO_ROOT_PASSWORD": self.secret_key,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "MINIO_KMS_SECRET_KEY": "test:" + "A" * 43 + "=",
            "MC_HOST_minio": self.url_with_keys,
        }
        self.pools: dict[str, list[Path]] = {}
        """The drives of each pool, by its argument on MinIO's command line."""
        if drives == 1:
            self.pools["data"] = [directory / "data"]
        else:
            self.add_pool("data", drives)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def drives(self) -> list[Path]:
        return [drive for pool in self.pools.values() for drive in pool]

    @property
    def url_with_keys(self) -> str:
        return self.endpoint_url.replace("//", f"//{self.access_key}:{self.secret_key}@")

    def add_pool(self, name: str, drives: int) -> None:
        """Add the drives NAME1, NAME2 and so on."""
        paths = [self._directory / f"{name}{number + 1}" for number in range(drives)]
        self.pools[f"{self._directory / name}{{1...{drives}}}"] = paths
        self.environment["MINIO_CI_CD"] = "1"  # Permits drives on the root filesystem.

    def distribute(self, hosts: Hosts, count: int) -> None:
        """Spread the drives over `count` hosts. In a container, MinIO accepts no loopback addresses for a cluster."""
        self._nodes = {f"{hosts.address(n)}:9000": hosts.prefix(n) for n in range(count)}
        self.endpoint_url = f"http://{next(iter(self._nodes))}"
        self.environment["MC_HOST_minio"] = self.url_with_keys

    def use_tls(self, files: TlsFiles) -> None:
        certificates = self._directory / ".minio/certs"
        certificates.mkdir(parents=True, exist_ok=True)
        shutil.copy(files.cert, certificates / "public.crt")
        shutil.copy(files.key, certificates / "private.key")
        self.endpoint_url = self.endpoint_url.replace("http:", "https:")
        self._authority = str(files.authority)
        self.environment |= {"MC_HOST_minio": self.url_with_keys, "SSL_CERT_FILE": self._authority}

    def start(self) -> None:
        self._directory.mkdir(parents=True, exist_ok=True)
        volumes = list(self.pools)
        if len(self._nodes) > 1:
            volumes = [
                f"http://{node}{drive}" for node, drive in zip(cycle(self._nodes), self.drives)
            ]
        command = [str(self.binary), "server", "--quiet", *self.options]
        try:
            for address, prefix in self._nodes.items():
                node = [*prefix, *command, "--address", address, *volumes]
                process = subprocess.Popen(node, env=self.environment, cwd=self._directory)
                self._processes.append(process)
            wait_until(lambda: all(map(self._is_ready, self._nodes)), "MinIO")
            if len(self._nodes) > 1:
                wait_until(self._writes_to_all_drives, "MinIO's drives", every_s=1)
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Kill the server, if it runs. It can be started again, at the same address."""
        for process in self._processes:
            process.kill()
        while self._processes:
            self._processes.pop().wait()

    def client(self, **options: Any) -> Any:
        return boto3.client(
            "s3",
            endpoint_url=self.endpoint_url,
            aws_access_key_id=self.access_key,
            aws_secret_access_key=self.secret_key,
            region_name="us-east-1",
            verify=self._authority,
            **options,
        )

    def mc(self, *arguments: str) -> str:
        """Run `mc` in the server's directory, and return its output. The server's alias is `minio`."""
        return subprocess.run(
            [self._programs / "mc", "--quiet", *arguments],
            env=self.environment,
            cwd=self._directory,
            stdout=subprocess.PIPE,
            check=True,
        ).stdout.decode(errors="replace")

    def _writes_to_all_drives(self) -> bool:
        """A node reports a healthy cluster before it has connected to the other nodes' drives."""
        s3 = self.client()
        with suppress(ClientError):
            s3.create_bucket(Bucket="probe")
        with suppress(ClientError):
            s3.put_object(Bucket="probe", Key="key")
            if all((drive / "probe/key").exists() for drive in self.drives):
                s3.delete_object(Bucket="probe", Key="key")
                s3.delete_bucket(Bucket="probe")
                return True
        return False

    def _is_ready(self, address: str) -> bool:
        assert all(process.poll() is None for process in self._processes), "MinIO did not start"
        connection = http.client.HTTPConnection(address, timeout=30)
        if self._authority:
            context = ssl.create_default_context(cafile=self._authority)
            connection = http.client.HTTPSConnection(address, timeout=30, context=context)
        with suppress(OSError), closing(connection):
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == 200
        return False
