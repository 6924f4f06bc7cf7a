"""The transport and the body encodings of every RPC method, checked against the bytes of earlier releases.

`write_rpc_methods.py` and `write_formats.py` in `tests/samples/` generate the released rows.
Add the row of a new method to `ADDED`.
"""

from __future__ import annotations

import asyncio
import base64

import msgspec
import pytest

from objstore.rpc.method import BulkMethod, Method, SizedMethod
from objstore.rpc.router import Router
from tests.compatibility import discovery
from tests.compatibility.released import RELEASES, differences, load_sample
from tests.kit.fakes.router_client import RouterClient

KINDS = {"framed": Method, "bulk": BulkMethod, "either": SizedMethod}
pack = msgspec.msgpack.encode

WARNING = {"kind": "bucket", "account_id": "1", "arn": "a", "policy_name": "", "unsupported": ["x"]}
OUTDATED = {"node_id": "n", "address": "a", "level": 1, "is_removed": False}
CURSOR = {"position": [0, 0, 7, 1], "newest_write": {"key": "s", "revision": 7}}
ITEM = {"key": "k", "value": b"v", "revision": 8}
ETCD_CALL = {
    "operation": "put",
    "key": "k",
    "value": b"v",
    "expected_revision": 0,
    "while_held": None,
}
RECOVERED = {"source": "a:1", "items": 3, "not_heard": ["b:1"], "backup_at": 0}
RECOVERY = RECOVERED | {
    "is_dry_run": True,
    "rebuilds_etcd": True,
    "forced_partitions": 2,
    "empty_partitions": 1,
    "lost_nodes": ["b:1"],
    "obstacle": "",
}
DEMANDS = {("/bucket/b", "bytes_per_s"): [2.5, 1.5, 0.5, 2]}
USAGE = {"total": [2.5, 9.5, 0.5, 0.25, 1.5], "subjects": {"1/user/a": [1.5, 4.5, 0.5, 0.25, 1.5]}}
ROW_ADDRESS = {"drive": "d", "partition": 7, "position": [b"bucket", 3, [b"key", -5]]}
SLICE_REQUEST = {"drive": "d", "partition": 7, "after": [b"", 0, []]}
ROW_COPY = {"applied": 9, "is_damaged": False, "columns": {"size": 1}, "inline": b"x"}
ROW_SLICE = {
    "applied": 9,
    "digest": b"digest",
    "end": [b"bucket", 2, [b"key"]],
    "faults": [{"cause": "c", "subject": {"key": b"key"}, "position": None, "hides_rows": False}],
    "extents": [[{"upload_id": "u", "part": 1}, [b"data", 1, 5, 4, [1, 2], 1, []]]],
    "multipart": [{"bucket_id": b"bucket", "key": b"key", "version_id": "null", "upload_id": "u"}],
    "objects": 1,
    "inline_bytes": 0,
}
SETTLED_INDEXES = (7).to_bytes(8, "little") + bytes(255 * 8)
LIMITS = {
    "nodes": {"count": 2, "limited_by": ["etcd"]},
    "drives": {"count": -1, "limited_by": []},
    "zones": None,
}
TOLERANCE = {
    "tolerance": 2,
    "no_data_loss": LIMITS,
    "reads": LIMITS,
    "writes": LIMITS,
    "is_lower_bound": True,
    "is_reached": False,
    "notes": ["n"],
}
SHARD_HEADER = [[bytes(16), 0, 1, 2], [1, 2], 5, 5, bytes(8)]
HEAL_REFERENCE = [[b"data", 1, 5, 4, [1, 2], 1, []], b"bucket", b"key", "null", None]
HEAL_BATCH = [[3, {"slot": "d"}, {"slot": 9}], [[7, HEAL_REFERENCE]], 8]
HEAL_PROGRESS = {
    "is_counting": False,
    "percent": 50,
    "extents": 4,
    "extents_left": 2,
    "size_bytes": 10,
    "bytes_left": 5,
    "left_s": 60,
}
SPACE = {"logical_bytes": 9, "physical_bytes": 3, "is_physical_partial": True}
REJECTION = {"status": 400, "count": 2, "code": "c", "message": "m", "time": "t"} | dict.fromkeys(
    ("operation", "access_key", "address", "user_agent", "request_id", "example"), "s"
)
EVIDENCE = {
    "node_id": "n",
    "member": {"standing": "member", "founding": ""},
    "position": [1, 0, 7, 0],
    "fence": 2,
    "nodes": [["n", "a:1", "zone-1", ["storage"], 5, "", ""]],
    "owners": {"d": "n"},
    "drives": ["d"],
    "settled": ["m"],
    "unsettled": ["o"],
    "voters": ["a:1"],
    "has_space": True,
    "is_open": True,
}
TRACED = {"has_s3": True, "has_others": False, "is_errors_only": False, "seconds_min": 0.5}
TRACE_POLL = {"watcher": "w", "selection": TRACED, "bytes_max": 9, "is_last": False}
TRACE_BATCH = {"entries": [[7, b"{}"]], "dropped": 1, "has_more": True, "missing": {"a:1": "t"}}
PUBLISHED = {
    "key_set": b"{}",
    "userinfo_url": "u",
    "fetched_at": 7.0,
    "tried_at": 9.0,
    "error": "e",
}
BACKUP_RESULT = {
    "outcome": "incomplete",
    "duration_s": 1.5,
    "folder": "/backup/a",
    "is_one_copy": True,
    "buckets": 2,
    "excluded_buckets": ["b"],
    "shards": 3,
    "copied_bytes": 4,
    "verified_percent": 10,
    "ran_command": True,
    "problems": ["p"],
    "finished": 5,
    "omitted_buckets": 6,
    "omitted_problems": 7,
}
ADDED = {
    "led.reading": (Method, [b""], [pack(True)]),
    "worker.issuer_keys": (Method, [pack(["https://a", True, 9])], [pack(PUBLISHED)]),
    **dict.fromkeys(
        ("owner.trace", "trace.poll", "worker.trace"),
        (Method, [pack(TRACE_POLL)], [pack(TRACE_BATCH)]),
    ),
    "node.minio_metrics": (Method, [b""], [pack([["s3_requests_total", "PutObject", 2]])]),
    "owner.rejected": (Method, [b""], [pack({"requests": [REJECTION], "silent": []})]),
    "cluster.health": (
        Method,
        [b""],
        [
            pack(
                {
                    "health": "unknown",
                    "problems": [{"name": "unknown", "text": "t"}],
                    "fault_tolerance": TOLERANCE,
                }
            )
        ],
    ),
    "cluster.healing": (
        Method,
        [b""],
        [pack({"rebuild": HEAL_PROGRESS, "rebalance": None, "unrecoverable": 1})],
    ),
    "owner.load": (Method, [b""], [pack([1.5, 2.5, 0.5])]),
    "bulk.framed": (Method, [pack(["m", b"body", b"data"])], [pack(["", b"", b"data"])]),
    "cluster.space": (Method, [b""], [pack(SPACE)]),
    "etcd.reach": (Method, [pack("a:1")], [pack(True)]),
    "etcd.versions": (Method, [b""], [pack({"a:1": "3.5.16"})]),
    "node.physical-bytes": (Method, [b""], [pack(SPACE)]),
    "jobs.move": (SizedMethod, [pack(HEAL_BATCH)], [pack([None, ["cause", 2]])]),
    "jobs.rebuild": (SizedMethod, [pack(HEAL_BATCH)], [pack([None, ["cause", 1]])]),
    "cluster.fault_tolerance": (Method, [b""], [pack(TOLERANCE)]),
    "repair.pending": (Method, [b""], [pack(True)]),
    "repair.queue": (Method, [b""], [pack([HEAL_REFERENCE[0]]), pack(None)]),
    "backup.record": (Method, [b""], [b""]),
    "backup.record_result": (Method, [pack(BACKUP_RESULT)], [b""]),
    "clock.accept": (Method, [b""], [b""]),
    "clock.estimate": (Method, [b""], [pack(1_800_000_000_000)]),
    "clock.trusted": (Method, [b""], [pack([1_800_000_000_000, 1_800_000_000_001])]),
    "replicas.intact": (Method, [pack(7)], [pack(["d"])]),
    "replicas.positions": (Method, [pack(7)], [pack([["d", 2, 9, None, 8, ["d", "e", "f"]]])]),
    "replicas.read": (SizedMethod, [pack(["d", 7, "find", b"arguments"])], [b"result"]),
    "replicas.settled": (Method, [b""], [SETTLED_INDEXES]),
    "drive.link": (
        BulkMethod,
        [pack(["d", [[[bytes(16), 0, 1, 2], [bytes(36), 3, 1, 2]]]])],
        [b""],
    ),
    "drive.read-batch": (
        BulkMethod,
        [pack(["d", [[SHARD_HEADER[0], 5]], 2])],
        [pack([[SHARD_HEADER, False], [None, True]])],
    ),
    "drive.write-batch": (BulkMethod, [pack(["d", [SHARD_HEADER], False])], [b""]),
    "drive.list-page": (BulkMethod, [pack(["d", 7, b"c"])], [pack([["name"], b"c"])]),
    "link.echo": (BulkMethod, [b""], [b""]),
    "drive.trash-bytes": (BulkMethod, [pack(["d"])], [pack(7)]),
    "control.updates": (
        SizedMethod,
        [pack(CURSOR)],
        [pack({"revision": 8, "changes": [ITEM], "items": [ITEM]})],
    ),
    "control.forward": (SizedMethod, [pack([CURSOR, ETCD_CALL])], [pack(ITEM), pack(None)]),
    "control.resolve": (
        Method,
        [pack("mirror"), pack(None)],
        [pack({"conflicts": ["k"], "is_resolved": True})],
    ),
    "cluster.recover": (Method, [pack({"without": ["b:1"], "is_dry_run": True})], [pack(RECOVERY)]),
    "recovery.force": (Method, [pack({"d": {0: 2**32}})], [b""]),
    "control.claim": (Method, [pack(["a:1", True])], [pack(True)]),
    "control.evidence": (Method, [b""], [pack(EVIDENCE)]),
    "control.stored": (Method, [pack([1, 0, 7, 0])], [pack(True)]),
    "control.fence": (Method, [pack(["a:1", 2, True])], [b""]),
    "control.rebuild": (Method, [b""], [b""]),
    "recovery.count": (
        Method,
        [pack([{"/a/catalog.sqlite": [0]}, {"slot": "b:1"}])],
        [
            pack(
                {
                    "objects": 2,
                    "by_node": {"b:1": 2},
                    "is_estimate": True,
                    "uncounted_partitions": 1,
                }
            )
        ],
    ),
    "recovery.import": (Method, [pack(["/a/catalog.sqlite", {0: 2**32}])], [pack(["d", [0]])]),
    "recovery.set_aside": (
        Method,
        [pack({"path": "/a/catalog.sqlite", "drive": "d", "run": 7, "logs": {}})],
        [b""],
    ),
    "recovery.open_buckets": (Method, [b""], [b""]),
    "recovery.plan_etcd": (Method, [pack(["b:1"])], [pack(RECOVERED), pack(None)]),
    "recovery.rebuild_etcd": (Method, [pack([["b:1"], {"expelled/b": b""}])], [pack(RECOVERED)]),
    "recovery.survey": (
        Method,
        [b""],
        [pack({"address": "a:1", "node_id": "n", "logs": {"d": {0: [1, 2, [["d"], []]]}}})],
    ),
    "cluster.feature_level": (
        Method,
        [b""],
        [pack({"level": 1, "supported": 2, "outdated": [OUTDATED]})],
    ),
    "cluster.discover": (
        Method,
        [b""],
        [
            pack({"members": ["a:1"]}),
            pack({"founders": ["a:1"], "seen": ["a:1"], "has_directories": True}),
        ],
    ),
    "cluster.policy_warnings": (Method, [b""], [pack([WARNING])]),
    "node.root_keys": (Method, [b""], [pack({"fingerprints": ["f"], "problems": ["p"]})]),
    "cluster.finalize": (Method, [b""], [pack({"level": 2, "previous": 1})]),
    "cluster.problems": (
        Method,
        [b""],
        [pack([{"name": "etcd", "text": "t", "nodes": ["a:1"], "is_blocking": True}])],
    ),
    "node.condition": (
        Method,
        [b""],
        [pack({"failed_checks": {"a": "b"}, "notices": {"c": "d"}, "settings": {"region": "r"}})],
    ),
    "led.gather": (
        SizedMethod,
        [pack([["usage", [1, 9], b"arguments"], [[1, 2, "r1"]]])],
        [pack([{"objects": 1}, [{1: ["r1", "r2", "r3"]}, {"r1": [1]}]])],
    ),
    "led.scan": (
        SizedMethod,
        [pack([b"scan", 0, [1, 9]])],
        [pack([[1], [9], [], [[1, b"bucket", b"a", b"b"], [1, b"bucket", None, None]], False])],
    ),
    "led.partitions": (Method, [b""], [pack([0, 7])]),
    "led.hold": (Method, [pack("cut")], [pack([0, 7])]),
    "led.cut": (Method, [pack("cut")], [pack(["token"])]),
    "led.release": (Method, [pack("cut")], [b""]),
    "led.export": (
        SizedMethod,
        [pack({"partition": 7, "token": ""})],
        [pack({"slices": [b"slice"], "token": "t"})],
    ),
    "replicas.acknowledged": (Method, [pack(["r"])], [pack({"r": {0: 7}})]),
    "replicas.availability": (Method, [b""], [pack([[0, 7], 2])]),
    "scrub.is_busy": (SizedMethod, [b""], [pack(True)]),
    "scrub.survey": (
        SizedMethod,
        [pack({"bucket_id": b"bucket"})],
        [pack({"d": {"path": "/a", "partitions": {7: [9, True, 1, 5]}, "damage": ""}})],
    ),
    "scrub.check_file": (
        SizedMethod,
        [pack({"drive": "d", "offset": 0})],
        [pack({"read_bytes": 1, "is_last": True, "damage": ""})],
    ),
    "scrub.read_slice": (
        SizedMethod,
        [pack(SLICE_REQUEST | {"bucket_id": b"", "extent_bytes_max": 1})],
        [pack(ROW_SLICE)],
    ),
    "scrub.read_row": (SizedMethod, [pack(ROW_ADDRESS)], [pack(ROW_COPY)]),
    "scrub.write_row": (
        SizedMethod,
        [pack({"address": ROW_ADDRESS, "row": ROW_COPY})],
        [pack(True)],
    ),
    "scrub.is_superseded": (
        SizedMethod,
        [pack({"drive": "d", "subject": {"key": b"key"}, "found": 1, "now": 2})],
        [pack(True)],
    ),
    "scrub.snapshots_of": (
        SizedMethod,
        [pack({"drive": "d", "subject": {"key": b"key"}, "found": 1, "now": 2})],
        [pack(["nightly"])],
    ),
    "scrub.replace_file": (SizedMethod, [pack("d")], [b""]),
    "steward.relay": (
        Method,
        [pack(["n", ["r"], {0: 1}, {}, ["m"], {}, {}, 1, [2], 3])],
        [pack({0: "r"})],
    ),
    "worker.demand": (Method, [pack({"sender": "w", "demands": DEMANDS})], [pack(DEMANDS)]),
    "load.demand": (Method, [pack({"sender": "a:1", "demands": DEMANDS})], [b""]),
    **dict.fromkeys(
        ("worker.lanes", "load.lanes"),
        (
            Method,
            [pack({"sender": "w", "samples": {("t", True): [0.5] * 7}})],
            [pack({("t", True): 0.5})],
        ),
    ),
    "owner.usage": (Method, [b""], [pack(USAGE)]),
    "load.usage": (Method, [b""], [pack(USAGE)]),
    "clock.cluster": (Method, [b""], [pack([5, 6, True])]),
    "replicas.unstage": (BulkMethod, [pack(["r", 7, ["s", 1]])], [b"\x01", b""]),
    "control.lease": (Method, [pack("n")], [pack([0, 0, 7, 0])]),
    "control.release": (Method, [pack("n")], [b""]),
    "control.confirm": (Method, [pack([0, 0, 7, 0])], [pack({"n": 1.5})]),
    "worker.peer-health": (Method, [pack({"n": [0, 7]})], [pack({"n": [2, 7]})]),
    "worker.drive-full": (Method, [pack("/mnt/a")], [b""]),
    "worker.await-iam-write": (Method, [pack(["iam/key", 7, True])], [b""]),
    "worker.propagate-iam-write": (Method, [pack(["iam/key", 7, False])], [b""]),
}
"""Methods that fadf873 lacks: kind, requests, responses."""
ROWS = ADDED | {
    f"{name} {commit}": (KINDS[transport], *([*map(base64.b64decode, side)] for side in sides))
    for commit in RELEASES
    for transport, rows in load_sample("rpc_methods.json", commit).items()
    for name, sides in rows.items()
}
RAW_VALUES = {
    ("replicas.settled", "response"): [SETTLED_INDEXES],
    ("catalogue.surviving", "response"): [12],
    ("cluster.known", "response"): ["c1", ""],
    ("control.get", "request"): ["key"],
    ("led.read", "response"): [b"see catalog_calls"],
    ("replicas.confirm", "response"): [b"\x01\x00"],
    ("replicas.read", "response"): [b"result"],
    ("replicas.digest", "response"): [b"digest"],
    ("replicas.stage", "response"): [True, False],
    ("replicas.unstage", "response"): [True, False],
    ("steward.down", "request"): ["n1"],
    ("steward.down", "response"): [True, False],
    ("store.sites", "request"): ["c1"],
}
"""The meaning of the bodies that are neither empty nor MessagePack."""
SAME_BUILD = {"worker.assignment"}
"""Contains the settings tree, and only goes from a main process to its workers."""


def problems(method, row):
    """Yield what a node that sends and expects the bytes of a row would notice."""
    kind, requests, responses = ROWS[row]
    if type(method) is not kind:
        yield f"the transport is not that of a {kind.__name__}"
    for side, bodies in (("request", requests), ("response", responses)):
        codec = getattr(method, side)
        try:
            values = [codec.decode(body) for body in bodies]
        except ValueError as error:
            yield f"the {side} is not decoded: {error}"
            continue
        again = [codec.encode(value) for value in values]
        if (method.name, side) in RAW_VALUES or bodies == [b""]:
            if (values, again) != (RAW_VALUES.get((method.name, side), [None]), bodies):
                yield f"the {side} {bodies} is decoded as {values} and encoded as {again}"
        elif any(isinstance(value, bytes) for value in values) or b"" in again:
            yield f"the {side} is not MessagePack"
        else:
            yield from differences(
                *([*map(msgspec.msgpack.decode, one)] for one in (bodies, again))
            )


@pytest.mark.parametrize("row", ROWS)
def test_each_row_matches_a_declared_method(row):
    found = [
        [*problems(method, row)]
        for method in discovery.rpc_methods()
        if method.name == row.split()[0]
    ]
    assert min(found, key=len, default="not declared") == []


def test_each_declared_method_matches_a_row():
    unpinned = [
        method.name
        for method in discovery.rpc_methods()
        if method.name not in SAME_BUILD
        and all([*problems(method, row)] for row in ROWS if row.split()[0] == method.name)
    ]
    assert unpinned == []


def test_a_large_message_is_the_payload_of_a_bulk_request_with_an_empty_body():
    method, router = SizedMethod[bytes, bytes]("large", 1.0), Router()

    async def reverse(request):
        return request[::-1]

    class Released(RouterClient):
        async def exchange(self, method, body, payload=(), *, deadline_s):
            assert (body, payload) == (b"", [b"ab"])
            return b"", memoryview(b"ba")

    router.register(method, reverse)
    assert asyncio.run(router.handle_bulk("large", b"", memoryview(b"ab"))) == (b"", [b"ba"])
    assert asyncio.run(method.call(Released(router), b"ab", framed_bytes_max=1)) == b"ba"
