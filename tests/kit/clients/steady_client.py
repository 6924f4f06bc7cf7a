"""A boto3 client with the default retries that writes, reads and lists in the background. No request may fail."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection
from functools import cache
from random import Random
from typing import Any, Final, Self

from botocore.exceptions import BotoCoreError, ClientError

__all__ = ["SteadyClient"]

_SIZES: Final = (100, 100, 40_000, 600_000)
_PAUSE_S: Final = 1.0


class SteadyClient:
    """Runs for the length of the block. `connect` returns the client of a node."""

    def __init__(self, connect: Callable[[int], Any], bucket: str, rng: Random) -> None:
        self.connect = cache(connect)
        self.bucket = bucket
        self._rng = rng
        self._nodes: list[int] = []
        self._objects: dict[str, bytes] = {}
        self._failure: Exception | None = None
        self._failed_at = ""
        self._turn = threading.Lock()
        self._has_ended = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended.set()
        self._thread.join()

    def use(self, nodes: Collection[int]) -> None:
        """Wait for the requests in flight, and send further ones only to these nodes."""
        with self._turn:
            self._nodes = sorted(nodes)

    def raise_failure(self) -> None:
        if self._failure is not None:
            raise AssertionError(
                f"a request failed at {self._failed_at}: {self._failure}"
            ) from self._failure

    def exercise(self, node: int) -> None:
        """Write an object, read an earlier one and list all of them through a node."""
        with self._turn:
            self._round(node)

    def read_all(self) -> None:
        with self._turn:
            for key in self._objects:
                self._read(self._rng.choice(self._nodes), key)

    def _run(self) -> None:
        while not self._has_ended.wait(self._rng.uniform(0, _PAUSE_S)):
            with self._turn:
                try:
                    if self._nodes:
                        self._round(self._rng.choice(self._nodes))
                except (AssertionError, BotoCoreError, ClientError) as error:
                    self._failure = error
                    self._failed_at = time.strftime("%H:%M:%S", time.gmtime())
                    return

    def _round(self, node: int) -> None:
        s3, key = self.connect(node), f"{len(self._objects):04}"
        body = self._rng.randbytes(self._rng.choice(_SIZES))
        s3.put_object(Bucket=self.bucket, Key=key, Body=body)
        self._objects[key] = body
        self._read(node, self._rng.choice([*self._objects]))
        recent = [*self._objects][-10:]
        listing = s3.list_objects_v2(Bucket=self.bucket, StartAfter=recent[0][:-1] + "/")
        listed = [each["Key"] for each in listing.get("Contents", ())]
        assert listed[-len(recent) :] == recent, f"node {node} lists {listed}"

    def _read(self, node: int, key: str) -> None:
        body = self.connect(node).get_object(Bucket=self.bucket, Key=key)["Body"].read()
        is_equal = body == self._objects[key]
        assert is_equal, f"node {node} returns other data for {key}"
