"""The SDK-like workload and the `sdk` case that uses it."""

from __future__ import annotations

import base64
import hashlib
import json
import zlib
from collections import Counter
from urllib.parse import quote, unquote_to_bytes

import pytest
from click.testing import CliRunner

from objstore.bench.bodies import Bodies
from objstore.bench.cases import CASES, head_missing
from objstore.bench.request import Answer, OperationFailed, Request
from objstore.bench.workload import SdkWorkload
from objstore.cli.main import cli
from objstore.model.limits import KIB, MIB


def workload(size: int = 4 * KIB, *, is_signed: bool = True) -> SdkWorkload:
    return SdkWorkload(b"/bucket/run/", Bodies(size, is_signed=is_signed), objects_count=10)


def decoded(request: Request) -> tuple[bytes, bytes]:
    """Return the object data of an upload, and its checksum from the header or the trailer."""
    headers, rest = dict(request.signed_headers), bytes(request.body)
    if b"x-amz-trailer" not in headers:
        assert request.payload_hash == hashlib.sha256(rest).hexdigest().encode()
        return rest, headers[b"x-amz-checksum-crc32"]
    data = b""
    while not rest.startswith(b"0\r\n"):
        line, _, rest = rest.partition(b"\r\n")
        data, rest = data + rest[: int(line, 16)], rest[int(line, 16) + 2 :]
    assert len(data) == int(headers[b"x-amz-decoded-content-length"])
    return data, rest.removeprefix(b"0\r\nx-amz-checksum-crc32:").removesuffix(b"\r\n\r\n")


@pytest.mark.parametrize("size", [0, 1, 4 * KIB, 5 * MIB])
def test_an_upload_has_the_objects_bytes_and_their_checksum(size) -> None:
    load = workload(size)
    for number in range(load.bodies.variants + 1):
        data, checksum = decoded(load.upload(number))
        assert data == load.bodies.window(number, 0, load.size(number))
        assert 0 < len(data) <= max(size, 1)
        assert base64.b64decode(checksum) == zlib.crc32(data).to_bytes(4)


@pytest.mark.parametrize(("is_signed", "trailers"), [(True, 8), (False, 16)])
def test_unsigned_uploads_have_a_trailer(is_signed, trailers) -> None:
    uploads = map(workload(is_signed=is_signed).upload, range(16))
    assert sum(b"x-amz-trailer" in dict(each.signed_headers) for each in uploads) == trailers


def test_keys_are_distinct_escaped_and_unordered() -> None:
    paths = [workload().path(number) for number in range(-50, 50)]
    assert len(set(paths)) == len(paths)
    assert paths[::3] != sorted(paths[::3])
    for path in paths:
        assert b"%" in path
        assert quote(unquote_to_bytes(path)).encode() == path


def test_sizes_and_headers_vary() -> None:
    load = workload()
    headers = [dict(load.upload(number).signed_headers) for number in range(64)]
    assert len({load.size(number) for number in range(64)}) == 16
    assert len({each[b"amz-sdk-invocation-id"] for each in headers}) == 64
    assert len({sum(name.startswith(b"x-amz-meta-") for name in each) for each in headers}) == 3


def test_the_mix_has_the_documented_ratio() -> None:
    load = workload()
    prepared = {load.path(number) for number in range(load.objects_count)}
    kinds: Counter[tuple[bytes, bool, bool]] = Counter()
    for _ in range(10):
        script = CASES["sdk"].script(load)
        request = next(script)
        kinds[request.method, bool(request.headers), request.path in prepared] += 1
        if request.method == b"PUT":
            with pytest.raises(StopIteration):
                script.send(Answer(200, b"", 0, True, b"", b""))
    assert kinds == {
        (b"GET", False, True): 4,
        (b"GET", True, True): 1,
        (b"HEAD", False, True): 2,
        (b"HEAD", False, False): 1,
        (b"PUT", False, False): 1,
        (b"DELETE", False, False): 1,
    }


def test_a_missing_key_must_not_be_found() -> None:
    script = head_missing(workload())
    next(script)
    with pytest.raises(OperationFailed, match="^200$"):
        script.send(Answer(200, b"", 0, True, b"", b"1"))


def test_the_server_accepts_every_request_of_the_mix(tmp_path) -> None:
    output = tmp_path / "run.jsonl"
    options = "bench --case sdk --size 300KiB --concurrency 2 --keys 16 --requests 40 --duration 5m"
    paths = ["--data", str(tmp_path), "--json", str(output)]
    result = CliRunner().invoke(cli, [*options.split(), *paths], catch_exceptions=False)
    assert output.exists(), result.output
    row = json.loads(output.read_text())
    assert (row["case"], row["requests"], row["error_kinds"]) == ("sdk", 40, {})
