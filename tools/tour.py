"""A short tour of a real server: every form of upload, ranges, slow readers, several processes, a crash and a restart.

`tools/smoke.py` runs it with the interpreter and the packages of a user: nothing but the standard library and what
`requirements/run.lock` has. Ends with an exception where an answer is wrong.
"""

from __future__ import annotations

import random
import re
import sys
import time
import zlib
from base64 import b64encode

from objstore.testing import S3Server
from objstore.testing.raw_client import RawAnswer, RawCall, RawClient
from tests.kit.clients.wire import ChunkSigner, Wire, rendered

MIB = 1024 * 1024
SIZES = (0, 10, 100_000, 300_000, 9 * MIB)
"""Kept in the catalogue, in one shard, in two blocks."""


class Tour:
    """A server and what was stored on it."""

    def __init__(self, server: S3Server) -> None:
        self.server = server
        self.client = RawClient.of(server)
        self.stored: dict[str, bytes] = {}

    def ask(
        self, method: str, key: str, body: bytes = b"", *headers: tuple[str, str], **query: str
    ) -> RawAnswer:
        """Send a signed request on a new connection, which any of the processes may take."""
        call = RawCall(method, f"/tour/{key}", tuple(query.items()), headers, body)
        return self.send(self.client.signed(call))

    def send(self, call: RawCall) -> RawAnswer:
        """Send a request as it is."""
        with self.client as client:
            return succeeded(client.send(call))

    def upload(self) -> None:
        """Store a body of each size in each form; no two are alike."""
        for size in SIZES:
            for form in (self.hashed, self.unsigned, self.presigned, self.chunks, self.parts):
                key = f"{form.__name__}-{size}"
                self.stored[key] = body = random.Random(key).randbytes(size)
                form(key, body)

    def hashed(self, key: str, body: bytes) -> None:
        """Sign the hash of the body."""
        self.ask("PUT", key, body)

    def unsigned(self, key: str, body: bytes) -> None:
        """Sign the head alone."""
        call = RawCall("PUT", f"/tour/{key}", body=body)
        self.send(self.client.signed(call, payload="UNSIGNED-PAYLOAD"))

    def presigned(self, key: str, body: bytes) -> None:
        """Sign in the URL."""
        self.send(self.client.presigned(RawCall("PUT", f"/tour/{key}", body=body)))

    def chunks(self, key: str, body: bytes) -> None:
        """Sign every chunk, and a trailer with a checksum."""
        headers = (("x-amz-trailer", "x-amz-checksum-crc32"), ("transfer-encoding", "chunked"))
        call = self.client.signed(
            RawCall("PUT", f"/tour/{key}", headers=headers),
            payload="STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
        )
        signer = ChunkSigner(self.client, call)
        cut = [body[at : at + 65_536] for at in range(0, len(body), 65_536)]
        stream = b"".join(map(signer.chunk, [*cut, b""]))
        checksum = b64encode(zlib.crc32(body).to_bytes(4, "big")).decode()
        stream += signer.trailer([f"x-amz-checksum-crc32:{checksum}"])
        with Wire(self.server) as wire:
            wire.send(rendered(call) + b"%x\r\n%b\r\n0\r\n\r\n" % (len(stream), stream))
            succeeded(wire.answer())

    def parts(self, key: str, body: bytes) -> None:
        """Upload in parts; what is beyond the first is copied from another object."""
        upload = element(self.ask("POST", key, uploads=""), "UploadId")
        first, rest = body[: 5 * MIB], body[5 * MIB :]
        tags = [self.ask("PUT", key, first, partNumber="1", uploadId=upload).headers["etag"]]
        if rest:
            self.ask("PUT", "rest", rest)
            source = ("x-amz-copy-source", "/tour/rest")
            copied = self.ask("PUT", key, b"", source, partNumber="2", uploadId=upload)
            tags.append(element(copied, "ETag"))
        listed = "".join(
            f"<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>"
            for number, tag in enumerate(tags, 1)
        )
        document = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>"
        self.ask("POST", key, document.encode(), uploadId=upload)

    def read(self) -> None:
        """Compare every object, whole and in a range, while others are read slowly."""
        slow = {key: Wire(self.server) for key, body in self.stored.items() if len(body) > MIB}
        for key, wire in slow.items():
            call = self.client.signed(RawCall("GET", f"/tour/{key}"))
            wire.send(rendered(call))
        for key, body in self.stored.items():
            check(self.ask("GET", key).body == body, f"{key} has other bytes")
            if body:
                part = self.ask("GET", key, b"", ("range", "bytes=7-70000")).body
                check(part == body[7:70_001], f"a range of {key} has other bytes")
        for key, wire in slow.items():
            check(wire.answer().body == self.stored[key], f"{key}, read slowly, has other bytes")
            wire.close()


def succeeded(answer: RawAnswer) -> RawAnswer:
    """Return an answer that is no refusal."""
    check(answer.status in {200, 206}, f"{answer.status}: {answer.body[:1000]!r}")
    return answer


def element(answer: RawAnswer, name: str) -> str:
    """Return the text of an element of a document."""
    found = re.search(f"<{name}>(.*?)</{name}>", answer.body.decode())
    check(found is not None, f"no {name} in {answer.body[:1000]!r}")
    return found[1].replace("&quot;", '"')


def check(is_right: bool, text: str) -> None:  # noqa: FBT001 - reads like an assertion
    """End the tour unless something is right; assertions may be switched off."""
    if not is_right:
        raise SystemExit(f"tour: {text}")


def main() -> None:
    """Take the tour."""
    started = time.monotonic()
    with S3Server(buckets=["tour"], arguments=["--workers", "2"]) as server:
        tour = Tour(server)
        tour.upload()
        tour.read()
        server.kill()
        server.start()
        tour.read()
        check(server.stop() == 0, f"the server did not end in order\n{server.log_tail()}")
    version = ".".join(map(str, sys.version_info[:3]))
    print(
        f"tour: {len(tour.stored)} objects on Python {version}, {time.monotonic() - started:.0f} s"
    )


if __name__ == "__main__":
    main()
