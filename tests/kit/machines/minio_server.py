"""A real MinIO server or cluster on the loopback interface."""

from __future__ import annotations

import http.client
import os
import shutil
import ssl
import subprocess
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Self

import boto3

from objstore.testing.ports import free_port
from objstore.testing.server import TlsFiles
from tests.kit.waiting import wait_until

__all__ = ["MinioServer"]


class MinioServer:
    """Runs `minio` from the directory `programs`, with its data and settings below `directory`.

    The drives are spread over `nodes` processes. `binary` selects another release. Changes to `binary`, `environment`, `options`
    and `pools` apply at the next start. `MINIO_ERASURE_SET_DRIVE_COUNT` divides each pool into several erasure sets.
    """

    access_key = "minio-root"
    secret_key = "minio-root-password"

    def __init__(
        self,
        programs: Path,
        directory: Path,
        drives: int = 1,
        *,
        nodes: int = 1,
        binary: Path | None = None,
    ) -> None:
        self._programs, self._directory = programs, directory
        self._ports = [free_port() for _ in range(nodes)]
        self._processes: list[subprocess.Popen[bytes]] = []
        self._authority: str | None = None
        self.binary = binary or programs / "minio"
        self.options: list[str] = []
        self.endpoint_url = f"http://127.0.0.1:{self._ports[0]}"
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
        if len(self._ports) > 1:
            volumes = [
                f"http://127.0.0.1:{self._ports[number % len(self._ports)]}{drive}"
                for number, drive in enumerate(self.drives)
            ]
        command = [str(self.binary), "server", "--quiet", *self.options]
        try:
            for port in self._ports:
                node = [*command, "--address", f"127.0.0.1:{port}", *volumes]
                process = subprocess.Popen(node, env=self.environment, cwd=self._directory)
                self._processes.append(process)
            wait_until(lambda: all(map(self._is_ready, self._ports)), "MinIO")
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

    def _is_ready(self, port: int) -> bool:
        assert all(process.poll() is None for process in self._processes), "MinIO did not start"
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        if self._authority:
            context = ssl.create_default_context(cafile=self._authority)
            connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=30, context=context)
        with suppress(OSError), closing(connection):
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == 200
        return False
