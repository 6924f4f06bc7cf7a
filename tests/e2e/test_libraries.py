"""Servers with other libraries than the locked ones. `make smoke` also runs this file with the lowest versions."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys

import pytest

from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall
from tests.e2e.conftest import place_on

WITHOUT_SPEED = """
import sys
sys.modules |= dict.fromkeys(("awscrt", "uvloop", "cryptography.hazmat.primitives.kdf.argon2"))
"""
POLYNOMIALS = {
    "CRC32": (0xEDB88320, 4),
    "CRC32C": (0x82F63B78, 4),
    "CRC64NVME": (0x9A6C9329AC4BC9B5, 8),
}


@pytest.fixture(scope="module")
def bare(tmp_path_factory):
    """A server without awscrt, uvloop and Argon2."""
    folder = tmp_path_factory.mktemp("site")
    (folder / "sitecustomize.py").write_text(WITHOUT_SPEED)
    with S3Server(environment={"PYTHONPATH": str(folder)}) as server:
        yield server


@pytest.fixture
def place(bare):
    found = place_on(bare)
    with found.client:
        yield found


def crc(algorithm, data):
    """Compute a checksum header bit by bit."""
    polynomial, size = POLYNOMIALS[algorithm]
    value = ones = 2 ** (8 * size) - 1
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ polynomial * (value & 1)
    return base64.b64encode((value ^ ones).to_bytes(size)).decode()


@pytest.mark.parametrize("algorithm", POLYNOMIALS)
def test_crcs_are_verified_and_combined_without_awscrt(place, algorithm):
    body = bytes(range(251)) * 20
    header = f"x-amz-checksum-{algorithm.lower()}"
    assert place.ask("PUT empty", b"", (header, crc(algorithm, b""))).status == 200
    assert place.ask("PUT key", body, (header, crc(algorithm, body))).status == 200
    assert b"BadDigest" in place.ask("PUT key", body, (header, crc(algorithm, b"other"))).body
    whole = ("x-amz-checksum-type", "FULL_OBJECT")
    upload = place.create("parts", ("x-amz-checksum-algorithm", algorithm), whole)
    checksum = (header, crc(algorithm, body))
    part = place.ask(f"PUT parts?partNumber=1&uploadId={upload}", body, checksum)
    done = place.complete("parts", upload, [(1, part.headers["etag"], "")], whole, checksum)
    assert checksum[1].encode() in done.body


def test_minios_admin_api_says_how_to_get_argon2(place):
    client = place.client
    response = client.send(client.signed(RawCall("GET", "/minio/admin/v3/list-users")))
    assert response.status == 501
    assert 'pip install "cryptography>=44"' in json.loads(response.body)["Message"]


@pytest.mark.parametrize(
    ("s3", "console", "warns"),
    [
        ("127.0.0.1", "127.0.0.1", False),
        ("0.0.0.0", "127.0.0.1", True),
        ("127.0.0.1", "0.0.0.0", True),
    ],
)
def test_only_a_server_on_the_network_warns_about_old_libraries(tmp_path, s3, console, warns):
    versions = {
        "starlette": "0.41.3",
        "pyjwt": "2.15",
        "httptools": "0.6.4",
        "aiohttp": "3.9.5+debian",
        "cryptography": "100.0rc1",
    }
    for name, version in versions.items():
        (folder := tmp_path / f"{name}-{version}.dist-info").mkdir()
        (folder / "METADATA").write_text(f"Name: {name}\nVersion: {version}\n")
    command = [
        sys.executable,
        "-c",
        "from objstore.cli.entry import main; main()",
        "serve",
        tmp_path / "data",
    ]
    command += [
        "--address",
        f"{s3}:0",
        "--console-address",
        f"{console}:0",
        "--workers",
        "1",
        "--log-format",
        "json",
    ]
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as server:
        try:
            notices = json.loads(server.stdout.readline())["notices"]
        finally:
            server.terminate()
    warnings = [notice for notice in notices if notice.startswith("SECURITY")]
    assert len(warnings) == warns
    for warning in warnings:
        assert "starlette 0.41.3" in warning
        assert sys.executable in warning
        assert warning.endswith(' "aiohttp>=3.13.4" "starlette>=1.3.1"')
        assert "pyjwt" not in warning
        assert "cryptography" not in warning
