"""Paced client load for `large_bench`, with a record of what each key must hold."""

from __future__ import annotations

import itertools
import random
import re
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from hashlib import md5
from http.client import HTTPException
from typing import NamedTuple
from urllib.parse import urlsplit

from benchmarks.fill import FOLDERS, body_of, folder_of, key_of
from benchmarks.large_store import BUCKET, MIB, LargeStore, say
from objstore.testing.raw_client import RawAnswer, RawCall, RawClient
from tests.kit.machines.mixed_cluster import ROOT_KEYS

WRITTEN = "written/"
ABSENT = ""
"""The digest of a key without an object."""
IN_FLIGHT_MAX = 256
REQUEST_TIMEOUT_S = 60.0
REUSE_S = 30.0
"""An older idle connection is not reused, because the server may be closing it."""
VERIFIERS = 6
FILLED_SAMPLE = 5_000
_KEYS = re.compile(rb"<Key>([^<]*)</Key>")

Operation = Callable[[random.Random], None]


class RequestError(Exception):
    """A request got no response, or an error."""


class Timing(NamedTuple):
    due_s: float
    """When the operation was scheduled. Its duration counts from then, so a stalled store cannot slow the load unnoticed."""
    seconds: float
    has_failed: bool


class Workload:
    """Only one operation uses a key at a time, so every response has one correct value."""

    def __init__(self, store: LargeStore) -> None:
        self._store = store
        self.nodes = list(store.members)
        """The nodes that get requests."""
        self.timings: list[Timing] = []
        self.failures: Counter[str] = Counter()
        self.wrong: list[str] = []
        self.expected: dict[str, tuple[str, ...]] = {}
        """The digests that a key may have. After a failed write there are two, and the key is not used again."""
        self._free: list[str] = []
        self._idle: dict[int, list[tuple[RawClient, float]]] = defaultdict(list)
        self._lock = threading.Lock()
        self._numbers, self._turns = itertools.count(), itertools.count()

    # --- requests

    def readmit(self, node: int) -> None:
        """Send requests to a node that has started."""
        for client, _ in self._idle.pop(node, ()):
            client.close()
        self.nodes = sorted({*self.nodes, node})

    def exclude(self, node: int) -> None:
        self.nodes = [each for each in self.nodes if each != node]

    def _send(self, method: str, key: str, body: bytes = b"", **query: str) -> RawAnswer:
        nodes = self.nodes
        node = nodes[next(self._turns) % len(nodes)]
        try:
            client, used_s = self._idle[node].pop()
            if time.monotonic() > used_s + REUSE_S:
                client.close()
        except IndexError:
            port = urlsplit(self._store.url(node)).port or 0
            client = RawClient("127.0.0.1", port, *ROOT_KEYS, timeout_s=REQUEST_TIMEOUT_S)
        pairs = tuple((name.replace("_", "-"), value) for name, value in query.items())
        call = RawCall(method, f"/{BUCKET}/{key}".rstrip("/"), pairs, body=body)
        try:
            answer = client.send(client.signed(call, payload="UNSIGNED-PAYLOAD"))
        except (OSError, HTTPException) as error:
            client.close()
            raise RequestError(f"{method} {type(error).__name__}") from error
        self._idle[node].append((client, time.monotonic()))
        is_error = answer.status >= 300 or (method == "POST" and b"<Error>" in answer.body)
        if is_error and not (method == "GET" and answer.code == "NoSuchKey"):
            raise RequestError(f"{method} {answer.status} {answer.code}")
        return answer

    def _list(self, prefix: str, after: str, count: int) -> tuple[list[str], bool]:
        """Return a page of keys, and whether more follow."""
        query = {"list_type": "2", "prefix": prefix, "start_after": after, "max_keys": str(count)}
        page = self._send("GET", "", **query).body
        return [key.decode() for key in _KEYS.findall(page)], b"<IsTruncated>true" in page

    def _found_wrong(self, text: str) -> None:
        self.wrong.append(text)
        if len(self.wrong) <= 20:
            say(f"WRONG: {text}")

    def _read(self, key: str, allowed: tuple[str, ...]) -> None:
        answer = self._send("GET", key)
        found = ABSENT if answer.status == 404 else md5(answer.body).hexdigest()
        if found not in allowed:
            self._found_wrong(f"GET {key} returned {found!r}, expected one of {allowed}")

    # --- keys

    def _new_key(self, rng: random.Random) -> str:
        return f"{WRITTEN}{rng.getrandbits(32):08x}-{next(self._numbers):08d}"

    @contextmanager
    def _key(self, rng: random.Random, *, is_new: bool = False) -> Iterator[str]:
        with self._lock:
            if is_new or not self._free:
                key = self._new_key(rng)
                self.expected[key] = (ABSENT,)
            else:
                free, index = self._free, rng.randrange(len(self._free))
                free[index], free[-1] = free[-1], free[index]
                key = free.pop()
        try:
            yield key
        finally:
            with self._lock:
                if len(self.expected[key]) == 1:
                    self._free.append(key)

    @contextmanager
    def _changing(self, key: str, body: bytes | None) -> Iterator[None]:
        digest = ABSENT if body is None else md5(body).hexdigest()
        self.expected[key] += (digest,)
        yield
        self.expected[key] = (digest,)

    # --- operations

    def put(self, rng: random.Random, size: int = 0, *, is_new: bool = True) -> None:
        if not size:
            is_inline = rng.random() < 0.75
            size = rng.randint(1, 8_000) if is_inline else rng.randint(20_000, 150_000)
        body = rng.randbytes(size)
        with self._key(rng, is_new=is_new) as key, self._changing(key, body):
            self._send("PUT", key, body)

    def overwrite(self, rng: random.Random) -> None:
        self.put(rng, is_new=False)

    def delete(self, rng: random.Random) -> None:
        with self._key(rng) as key, self._changing(key, None):
            self._send("DELETE", key)

    def get(self, rng: random.Random) -> None:
        with self._key(rng) as key:
            self._read(key, self.expected[key])

    def get_filled(self, rng: random.Random) -> None:
        self._read_filled(rng.randrange(self._store.rows))

    def _read_filled(self, number: int) -> None:
        self._read(key_of(number).decode(), (md5(body_of(number)).hexdigest(),))

    def list_page(self, rng: random.Random) -> None:
        with self._key(rng) as key:
            self._compare_listed(key, is_listed=key in self._list(WRITTEN, key[:-1], 100)[0])

    def _compare_listed(self, key: str, *, is_listed: bool) -> None:
        if is_listed not in {digest != ABSENT for digest in self.expected.get(key, (ABSENT,))}:
            self._found_wrong(f"{key} is {'listed' if is_listed else 'missing from the listing'}")

    def upload_parts(self, rng: random.Random) -> None:
        parts = [rng.randbytes(5 * MIB), rng.randbytes(rng.randint(1, 100_000))]
        with self._key(rng, is_new=True) as key, self._changing(key, b"".join(parts)):
            created = self._send("POST", key, uploads="").body.decode()
            upload_id, listed = re.findall(r"<UploadId>(.*?)<", created)[0], ""
            for number, part in enumerate(parts, 1):
                answer = self._send("PUT", key, part, partNumber=str(number), uploadId=upload_id)
                listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{answer.headers['etag']}</ETag></Part>"
            document = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>"
            self._send("POST", key, document.encode(), uploadId=upload_id)

    def mixed(self) -> dict[Operation, float]:
        """Return the operations of the soak, with their shares in percent."""
        return {
            self.put: 25,
            self.overwrite: 12,
            self.delete: 10,
            self.get: 37.9,
            self.get_filled: 10,
            self.list_page: 5,
            self.upload_parts: 0.1,
        }

    # --- pacing

    @contextmanager
    def running(self, operations: Mapping[Operation, float], per_s: float) -> Iterator[None]:
        """Start operations at a fixed rate for the length of the block. `timings` and `failures` start empty."""
        self.timings, self.failures = [], Counter()
        is_over, slots = threading.Event(), threading.Semaphore(IN_FLIGHT_MAX)

        def run(operation: Operation, seed: int, due_s: float) -> None:
            failure = ""
            try:
                operation(random.Random(seed))
            except RequestError as error:
                failure = str(error)
            except Exception as error:  # noqa: BLE001 - the pool would hide it
                self._found_wrong(failure := repr(error))
            self._record(due_s, failure)
            slots.release()

        def pace() -> None:
            rng, due_s = random.Random(len(self.expected)), time.monotonic()
            with ThreadPoolExecutor(IN_FLIGHT_MAX) as pool:
                while not is_over.wait(max(0.0, due_s - time.monotonic())):
                    (operation,) = rng.choices(list(operations), list(operations.values()))
                    if slots.acquire(blocking=False):
                        pool.submit(run, operation, rng.getrandbits(64), due_s)
                    else:
                        self._record(due_s, f"not sent: {IN_FLIGHT_MAX} in flight")
                    due_s += 1 / per_s

        pacer = threading.Thread(target=pace, daemon=True)
        pacer.start()
        try:
            yield
        finally:
            is_over.set()
            pacer.join()

    def _record(self, due_s: float, failure: str) -> None:
        with self._lock:
            self.timings.append(Timing(due_s, time.monotonic() - due_s, bool(failure)))
            if failure:
                self.failures[failure] += 1

    # --- verification

    def _list_all(self, prefix: str) -> list[str]:
        keys: list[str] = []
        has_more = True
        while has_more:
            page, has_more = _retried(self._list, prefix, keys[-1] if keys else prefix, 1000)
            keys += page
        return keys

    def _verify(self, read: Callable[..., None], *arguments: object) -> None:
        try:
            _retried(read, *arguments, attempts=5 if len(self.wrong) < 20 else 1)
        except RequestError as error:
            self._found_wrong(f"{arguments[0]} is unreadable: {error}")

    def verify_written(self) -> None:
        """Read every key that was written or deleted, and compare the listing. Differences go to `wrong`."""
        with ThreadPoolExecutor(VERIFIERS) as pool:
            list(pool.map(lambda item: self._verify(self._read, *item), self.expected.items()))
        listed = set(self._list_all(WRITTEN))
        for key in listed | self.expected.keys():
            self._compare_listed(key, is_listed=key in listed)

    def verify_filled(self) -> int:
        """Read a sample of the filled objects, and list them all. Return the number of listed keys."""
        rows = self._store.rows

        def count(first: int) -> int:
            listed = self._list_all(folder_of(first))
            if listed != sorted(key_of(number).decode() for number in range(first, rows, FOLDERS)):
                self._found_wrong(f"the listing of {folder_of(first)} differs")
            return len(listed)

        half = min(rows, FILLED_SAMPLE) // 2
        # Round numbers are the objects with shard files.
        sample = [*random.Random(0).sample(range(rows), half), *range(0, rows, 1000)[:half]]
        with ThreadPoolExecutor(VERIFIERS) as pool:
            list(pool.map(lambda number: self._verify(self._read_filled, number), sample))
            return sum(pool.map(count, range(FOLDERS)))


def _retried(request: Callable, *arguments: object, attempts: int = 5):
    for attempt in range(1, attempts):
        with suppress(RequestError):
            return request(*arguments)
        time.sleep(attempt)
    return request(*arguments)
