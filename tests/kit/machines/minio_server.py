"""A real MinIO server on the loopback interface."""

from __future__ import annotations

import http.client
import os
import subprocess
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Self

import boto3

from objstore.testing.ports import free_port
from tests.kit.waiting import wait_until

__all__ = ["MinioServer"]


class MinioServer:
    """Runs `minio` from the directory `programs`, with its data and settings below `directory`."""

    access_key = "minio-root"
    secret_key = "minio-root-password"

    def __init__(self, programs: Path, directory: Path) -> None:
        self._programs, self._directory = programs, directory
        self._port = free_port()
        self.endpoint_url = f"http://127.0.0.1:{self._port}"
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "MINIO_ROOT_USER": self.access_key,
            "MINIO_ROOT_PASSWORD": self.secret_key,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "MINIO_KMS_SECRET_KEY": "test:" + "A" * 43 + "=",
            "MC_HOST_minio": f"http://{self.access_key}:{self.secret_key}@127.0.0.1:{self._port}",
        }

    def __enter__(self) -> Self:
        address = f"127.0.0.1:{self._port}"
        command = [str(self._programs / "minio"), "server", "data", "--address", address, "--quiet"]
        self._process = subprocess.Popen(command, env=self.environment, cwd=self._directory)
        wait_until(lambda: self._process.poll() is not None or self._is_ready(), "MinIO")
        assert self._process.poll() is None, "MinIO did not start"
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def client(self) -> Any:
        return boto3.client(
            "s3",
            endpoint_url=self.endpoint_url,
            aws_access_key_id=self.access_key,
            aws_secret_access_key=self.secret_key,
            region_name="us-east-1",
        )

    def mc(self, *arguments: str) -> None:
        """Run `mc` in the server's directory. The server's alias is `minio`."""
        subprocess.run(
            [self._programs / "mc", "--quiet", *arguments],
            env=self.environment,
            cwd=self._directory,
            stdout=subprocess.DEVNULL,
            check=True,
        )

    def _is_ready(self) -> bool:
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=30)
        with suppress(OSError), closing(connection):
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == 200
        return False
