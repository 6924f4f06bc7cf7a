"""The record of what a store has acknowledged, with the requests that add to it and that read it back."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from random import Random
from typing import Any, Final, NamedTuple

from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from objstore.model.limits import KIB, MIB
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster

__all__ = ["BUCKET", "Ledger", "Request"]

BUCKET: Final = "ledger"
_SIZES: Final = (*[KIB] * 10, 64 * KIB, 300 * KIB, MIB)
"""The inline objects are cheap, and reach most partitions of a small catalog."""
_CONFIG: Final = Config(
    retries={"max_attempts": 0}, connect_timeout=10, read_timeout=40, proxies={}
)
_THREADS: Final = 6


class Request(NamedTuple):
    """A request that can be sent again after a failure. `send` takes a node, and asserts that the response is right."""

    guarantee: str
    """`reads` or `writes`."""
    name: str
    send: Callable[[int], None]


@dataclass
class _Batch:
    """The acknowledged part of the requests of one call to `Ledger.writes`."""

    name: str
    objects: dict[str, int] = field(default_factory=dict)
    has_bucket: bool = False
    user: str = ""
    keys: tuple[str, ...] = ()


class Ledger:
    """Clients without retries, and everything that they were told is stored."""

    def __init__(self, store: MixedCluster) -> None:
        self._store = store
        self._clients: dict[tuple[int, str], Any] = {}
        self._batches: list[_Batch] = []
        self._numbers = count()
        self._turn = 0

    def send(self, requests: Iterable[Request]) -> dict[Request, str]:
        """Send each request once, to the running nodes in turn. Return those that the store could not serve, with the error.

        A wrong response, which includes every status below 500, raises instead.
        """
        nodes, self._turn = sorted(self._store.processes) or [0], self._turn + 1

        def attempt(number: int, request: Request) -> tuple[Request, str]:
            node = nodes[number % len(nodes)]
            try:
                request.send(node)
            except (BotoCoreError, ClientError) as error:
                status = isinstance(error, ClientError) and error.response["ResponseMetadata"]
                if status and status["HTTPStatusCode"] < 500:
                    raise AssertionError(f"{request.name} at node {node}: {error}") from None
                return request, f"{request.name} at node {node}: {error}"
            return request, ""

        with ThreadPoolExecutor(_THREADS) as pool:
            outcomes = pool.map(attempt, count(self._turn), requests)
            return {request: error for request, error in outcomes if error}

    def first_write(self) -> Request:
        return Request("writes", "CreateBucket", partial(self._create_bucket, _Batch(BUCKET)))

    def writes(self) -> list[Request]:
        """Return requests for new objects of every size class, some of them encrypted, a bucket, and a user with a key."""
        self._batches.append(batch := _Batch(f"batch-{next(self._numbers)}"))
        sizes = {f"{batch.name}/{number}-{size}": size for number, size in enumerate(_SIZES)}
        sizes |= {f"{batch.name}/encrypted-{size}": size for size in (KIB, 64 * KIB)}
        return [
            *(
                Request("writes", f"PUT {key}", partial(self._put, batch, key, size))
                for key, size in sizes.items()
            ),
            Request("writes", f"CreateBucket {batch.name}", partial(self._create_bucket, batch)),
            Request("writes", f"CreateUser {batch.name}", partial(self._create_user, batch)),
        ]

    def reads(self, *, is_complete: bool = True) -> list[Request]:
        """Return requests that check everything, or else the listings, the oldest batch and the newest."""
        batches = [batch for batch in self._batches if batch.objects or batch.keys]
        chosen = batches if is_complete else [*batches[:1], *batches[1:][-1:]]
        objects = {key: size for batch in chosen for key, size in batch.objects.items()}
        return [
            *(
                Request("reads", f"GET {key}", partial(self._get, key, size))
                for key, size in objects.items()
            ),
            *(
                Request("reads", f"the key of {batch.user}", partial(self._sign_in, batch))
                for batch in chosen
                if batch.keys
            ),
            Request("reads", "the listings", partial(self._list, *self._names())),
        ]

    def deletions(self) -> list[Request]:
        """Forget all but the oldest and the newest batch, and return requests that delete their objects and buckets."""
        forgotten, self._batches[1:-1] = self._batches[1:-1], []
        return [
            Request("writes", f"deletion of {batch.name}", partial(self._delete, batch))
            for batch in forgotten
        ]

    def objects(self) -> dict[str, int]:
        """Return the size of each acknowledged object."""
        return {key: size for batch in self._batches for key, size in batch.objects.items()}

    def _names(self) -> tuple[set[str], set[str]]:
        return set(self.objects()), {batch.name for batch in self._batches if batch.has_bucket}

    def _client(self, node: int, service: str = "s3") -> Any:
        if (node, service) not in self._clients:
            self._clients[node, service] = self._store.client(
                node, service, ROOT_KEYS, config=_CONFIG
            )
        return self._clients[node, service]

    def _put(self, batch: _Batch, key: str, size: int, node: int) -> None:
        more = {"ServerSideEncryption": "AES256"} if "encrypted" in key else {}
        self._client(node).put_object(
            Bucket=BUCKET, Key=key, Body=Random(key).randbytes(size), **more
        )
        batch.objects[key] = size

    def _create_bucket(self, batch: _Batch, node: int) -> None:
        """An earlier attempt may have taken effect."""
        try:
            self._client(node).create_bucket(Bucket=batch.name)
        except ClientError as error:
            if error.response["Error"]["Code"] != "BucketAlreadyOwnedByYou":
                raise
        batch.has_bucket = True

    def _create_user(self, batch: _Batch, node: int) -> None:
        iam, user = self._client(node, "iam"), f"user-{next(self._numbers)}"
        iam.create_user(UserName=user)
        key = iam.create_access_key(UserName=user)["AccessKey"]
        batch.user, batch.keys = user, (key["AccessKeyId"], key["SecretAccessKey"])

    def _get(self, key: str, size: int, node: int) -> None:
        body = self._client(node).get_object(Bucket=BUCKET, Key=key)["Body"].read()
        assert body == Random(key).randbytes(size), f"{key} has wrong contents at node {node}"

    def _sign_in(self, batch: _Batch, node: int) -> None:
        sts = self._store.client(node, "sts", batch.keys, config=_CONFIG)
        arn = sts.get_caller_identity()["Arn"]
        assert arn.endswith(f"/{batch.user}"), f"the key of {batch.user} belongs to {arn}"

    def _list(self, keys: set[str], buckets: set[str], node: int) -> None:
        s3 = self._client(node)
        pages = s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
        missing = keys - {item["Key"] for page in pages for item in page.get("Contents", ())}
        missing |= buckets - {bucket["Name"] for bucket in s3.list_buckets()["Buckets"]}
        assert not missing, f"node {node} does not list {sorted(missing)}"

    def _delete(self, batch: _Batch, node: int) -> None:
        s3 = self._client(node)
        if batch.objects:
            objects = [{"Key": key} for key in batch.objects]
            s3.delete_objects(Bucket=BUCKET, Delete={"Objects": objects})
        if batch.has_bucket:
            batch.has_bucket = False
            s3.delete_bucket(Bucket=batch.name)
