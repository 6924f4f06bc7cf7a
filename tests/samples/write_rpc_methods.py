"""Generator of `rpc_methods.json`: the transport, request bytes and response bytes of each RPC method of a release.

Run it from the repository root, with the release extracted as `write_formats.py` describes:

    PYTHONPATH=$release:. .venv/bin/python -P -m tests.samples.write_rpc_methods tests/samples/fadf873

The table is a transcription of the encoding code of fadf873. A string is the type that the receiver passes to the MessagePack
decoder, and a tuple lists raw bodies.
"""

import base64
import importlib
import sys
from pathlib import Path

from msgspec.inspect import DataclassType

from tests.compatibility import discovery
from tests.compatibility.released import dump_sample, load_sample
from tests.samples import write_formats

EMPTY = (b"",)
FRAMED = {
    "beat": (EMPTY, "Beat"),
    "catalog.submit": ("_ReceivedProposal", "CommandResult"),
    "catalogue.surviving": (EMPTY, (b"12",)),
    "cluster.change": ("Wish", "Outlook"),
    "cluster.check": ("Look", "SeenSlice"),
    "cluster.check_replica": ("PartitionId", "_READINGS.type"),
    "cluster.known": (EMPTY, (b"c1", b"")),
    "cluster.safety": (EMPTY, "Safety"),
    "control.await-change": ("AwaitChange", "int"),
    "control.begin_anew": (EMPTY, EMPTY),
    "control.delete": ("_Delete", "bool"),
    "control.export": ("Asked", "Piece"),
    "control.get": ((b"key",), "Item | None"),
    "control.join": (EMPTY, EMPTY),
    "control.next-change": ("tuple[str, int]", "Change"),
    "control.put": ("Put", "int | None"),
    "control.recover": ("list[str]", "Recovered"),
    "control.revision": (EMPTY, "int"),
    "control.slice": ("_After", "list[Item]"),
    "control.standing": (EMPTY, "Standing"),
    "etcd.part": (EMPTY, "Part"),
    "jobs.figures": (EMPTY, "JobFigures"),
    "nodes": (EMPTY, "list[NodeView]"),
    "owner.counts": (EMPTY, "ProcessCounts"),
    "owner.drain": ("float", "int"),
    "owner.refused": (EMPTY, "list[module('server.workers.refusals').Refused]"),
    "owner.reload": (EMPTY, EMPTY),
    "quota.writes": ("_Asked", "tuple[int, int]"),
    "replicas.confirm": ("_DECODER.type", (b"\x01\x00",)),
    "replicas.files": (EMPTY, "list[ServedFile]"),
    "replicas.holdings": (EMPTY, "module('metadata.nodes.holdings').Holdings"),
    "replicas.rejoined": ("list[ReplicaId]", EMPTY),
    "replicas.suspect": ("Suspicion", "bool"),
    "steward.down": ((b"n1",), (b"\x01", b"\x00")),
    "steward.report": ("NodeReport", "_MOVES.type"),
    "store.sites": ((b"c1",), "list[SharedSite]"),
    "worker.damage": ("Damage", EMPTY),
    "worker.drive-failed": ("FailedDrive", EMPTY),
    "worker.page": ("AskedPage", "ShownPage"),
    "worker.refused": (EMPTY, "list[module('server.workers.refusals').Refused]"),
    "worker.serving": (EMPTY, EMPTY),
    "worker.sites": (EMPTY, "list[SharedSite]"),
    "worker.sites (to a worker)": ("list[SharedSite]", "bool"),
    "worker.write-begins": ("AnnouncedWrite", "tuple[int, int]"),
    "worker.write-ends": ("AnnouncedWrite", EMPTY),
    "worker.writes-before": ("AnnouncedWrite", "tuple[int, int]"),
}
BULK = {
    "drive.delete": ("Removal", "int"),
    "drive.list-names": ("OfDirectory", "tuple[str, ...]"),
    "drive.ping": ("OfDrive", EMPTY),
    "drive.purge-trash": ("OfTrash", "TrashReport"),
    "drive.read": ("OfRange", EMPTY),
    "drive.stat": ("OfShard", "ShardHeader"),
    "drive.usage": ("OfDrive", "DriveUsage"),
    "drive.verify": ("OfShard", "ShardHeader"),
    "drive.write": ("Shards", EMPTY),
    "replicas.digest": ("_Staging", (b"digest",)),
    "replicas.stage": ("_Staging", (b"\x01", b"")),
}
EITHER = {
    "led.read": ("Asked", (b"see catalog_calls",)),
    "led.submit": ("Submitted", "CommandResult"),
    "replicas.deliver": ("_Parcel", EMPTY),
}
"""On a bulk connection these bodies travel as payloads."""


class Scope(dict):
    """The globals of the module that declares a method, and all classes that have a unique name."""

    def __missing__(self, name):
        return discovery.class_named(name) if name[0].isupper() else __builtins__.__dict__[name]


def bodies(name, kind):
    """Return sample bodies in Base64."""
    if isinstance(kind, tuple):
        return [base64.b64encode(body).decode() for body in kind]
    origin = load_sample("formats.json")["rpc_methods"][name.split()[0]]
    scope = Scope(vars(importlib.import_module(origin.rpartition(".")[0])))
    scope["module"] = lambda path: importlib.import_module(f"objstore.{path}")
    return write_formats.examples(eval(kind, {}, scope), limit=2)


if __name__ == "__main__":
    write_formats.RECORD_TYPES += (DataclassType,)
    tables = {"framed": FRAMED, "bulk": BULK, "either": EITHER}
    sections = {
        transport: {name: [bodies(name, kind) for kind in kinds] for name, kinds in table.items()}
        for transport, table in tables.items()
    }
    dump_sample(Path(sys.argv[1]) / "rpc_methods.json", sections)
