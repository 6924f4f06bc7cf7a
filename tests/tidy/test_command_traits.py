"""Every catalog command and replica event is classified, and a command's traits agree with its fields."""

from __future__ import annotations

import asyncio
import inspect
import itertools
from collections import Counter
from contextlib import closing
from types import SimpleNamespace
from typing import get_args

import msgspec
import pytest
from msgspec.structs import astuple, replace

from objstore.metadata.replicas import events
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.replicas.inspection.unapplied import UnappliedWrites
from objstore.metadata.replicas.writer.machine import ReplicaMachine
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.state_machine import apply
from objstore.metadata.state_machine.commands import AnyCommand, Command, DeleteKey
from objstore.metadata.state_machine.commands.traits import COMMAND_BYTES
from objstore.model.errors import ObjstoreError
from objstore.model.names import ObjectKey
from objstore.model.objects import Extent, InlineBody, ObjectVersion, Upload
from objstore.observability.metrics import Metrics
from objstore.service.writes.locking import LockedBuckets
from objstore.service.writes.path import CLIENT_COMMANDS
from objstore.service.writes.validation import validate
from tests.samples.write_formats import example, nested_types

COMMANDS = get_args(AnyCommand)
FLAGS = ("needs_space", "frees_space", "changes_history", "fills_bucket")
WRITE = "needs_space changes_history fills_bucket"

TRAITS = {
    # Buckets and snapshots
    "OpenShard": "",
    "CloseShard": "frees_space visits_parts",
    "CloseShardForPurge": "frees_space visits_parts",
    "ReopenShard": "frees_space",
    "DropShard": "frees_space",
    "FenceShard": "frees_space",
    "UnfenceShard": "frees_space",
    "DropFencedShard": "frees_space visits_parts",
    "PurgeShard": "frees_space visits_parts",
    "PurgeTombstones": "frees_space",
    "SetVersioning": "",
    "AdvanceVersioning": "",
    "ApplySettings": "",
    "BeginSnapshot": "fills_bucket",
    "CommitSnapshot": "frees_space",
    "DropSnapshot": "frees_space",
    # Objects and uploads
    "PutVersion": WRITE,
    "MergeVersion": WRITE,
    "CopyVersion": f"{WRITE} visits_parts",
    "RenameKey": f"{WRITE} visits_parts",
    "RestoreVersion": f"{WRITE} visits_parts",
    "DeleteKey": "frees_space changes_history",
    "DeleteVersion": "frees_space changes_history",
    "SetTags": "needs_space",
    "UpdateAttributes": "needs_space",
    "SetRetention": "",
    "SetLegalHold": "",
    "RewrapKey": "",
    "CreateUpload": "needs_space fills_bucket",
    "PutPart": "needs_space",
    "CompleteUpload": "changes_history fills_bucket visits_parts",
    "AbortUpload": "frees_space visits_parts",
    # Jobs
    "ForgetGarbage": "frees_space",
    "MoveShards": "",
    "ReplaceExtent": "",
    "CompressInline": "needs_space",
    "RaiseFence": "",
    "ApplyLifecycle": "frees_space",  # It visits parts if its entry is an upload.
    "TransitionVersion": "visits_parts",
    "WalkBucket": "",
    "PostponeDue": "frees_space",
    "AbortIdleUpload": "frees_space visits_parts",
    "AdvanceLog": "frees_space",
    "MarkReplication": "frees_space",
    "MarkDeletions": "frees_space",
}
"""The traits that no field reveals. Before you add a row, read what each one means in `Command`."""


def each(kinds):
    return pytest.mark.parametrize("kind", kinds, ids=lambda kind: kind.__name__)


def samples(kind):
    """Return commands with distinct values in all fields, which cover the alternatives of each union."""
    info = msgspec.inspect.type_info(kind)
    made = (example(info, variant, itertools.count(2)) for variant in range(6))
    found = [msgspec.msgpack.decode(msgspec.msgpack.encode(one), type=kind) for one in made]
    if kind is DeleteKey:  # A delete marker has the type of a version, but never has data.
        return [replace(one, marker=replace(one.marker, body=InlineBody())) for one in found]
    return found


def can_hold(kind, wanted):
    nested = nested_types(msgspec.inspect.type_info(kind))
    return kind is not DeleteKey and any(getattr(one, "cls", None) is wanted for one in nested)


def held(value, wanted):
    """Return the instances of `wanted` at any depth of a value."""
    if isinstance(value, wanted):
        return [value]
    if isinstance(value, msgspec.Struct):
        value = astuple(value)
    elif isinstance(value, dict):
        value = tuple(value.values())
    children = value if isinstance(value, tuple | list | set | frozenset) else ()
    return [found for child in children for found in held(child, wanted)]


def subclasses(kind):
    return {found for child in kind.__subclasses__() for found in {child, *subclasses(child)}}


def test_every_command_can_be_decoded_and_has_one_handler():
    defined = {kind for kind in subclasses(Command) if kind.__module__.startswith("objstore.")}
    assert set(COMMANDS) == defined
    assert Counter([*apply._ON_STATE, *apply._ON_BUCKET]) == Counter(COMMANDS)


def test_every_command_has_the_traits_of_its_row():
    def traits(command):
        flags = {name for name in FLAGS if getattr(command, name)}
        return flags | ({"visits_parts"} if command.parts_visited() else set())

    found = {kind.__name__: traits(samples(kind)[0]) for kind in COMMANDS}
    assert found == {name: set(row.split()) for name, row in TRAITS.items()}


def test_no_trait_is_a_stored_field():
    traits = {name for name in vars(Command) if not name.startswith("_")}
    traits -= set(Command.__struct_fields__)
    assert {name for name in traits if isinstance(getattr(Command, name), bool)} == set(FLAGS)
    assert not traits & {name for kind in COMMANDS for name in kind.__struct_fields__}


@each(COMMANDS)
def test_every_extent_in_a_logged_command_is_referenced(kind):
    """Otherwise a backup would omit the data of a write that is logged but not yet applied."""
    commands = samples(kind)
    assert any(held(command, Extent) for command in commands) == can_hold(kind, Extent)
    for command in commands:
        extents = held(command, Extent)
        assert Counter(command.new_extents()) == Counter(extents)
        writes = UnappliedWrites()
        writes.add([command], ())
        assert Counter(writes.with_applied(())) == Counter(extents)
        for extent in extents:
            owners, data_ids = writes.resolve({extent.data_id})
            assert owners or len(data_ids) > 1, "a loss of this extent would name no object"


@each(COMMANDS)
def test_all_inline_data_counts_towards_the_weight(kind):
    commands = samples(kind)
    sizes = [sum(len(body.data) for body in held(command, InlineBody)) for command in commands]
    assert any(sizes) == can_hold(kind, InlineBody)
    assert kind.needs_space or not any(sizes)
    for command, size in zip(commands, sizes, strict=True):
        assert command.weight_bytes() >= COMMAND_BYTES
        assert command.weight_bytes() % COMMAND_BYTES == size


@each(COMMANDS)
def test_every_key_of_a_command_is_reported(kind):
    """The write path authorizes only the reported keys."""
    command = samples(kind)[0]
    fields = msgspec.structs.asdict(command)
    hints = {field.name: field.type for field in msgspec.structs.fields(kind)}
    keys = [
        value.key if isinstance(value, ObjectVersion | Upload) else value
        for name, value in fields.items()
        if hints[name] in {ObjectKey, ObjectVersion, Upload} and name != "marker"
    ]
    assert list(command.object_keys()) == keys
    assert keys or kind not in CLIENT_COMMANDS


@each(COMMANDS)
def test_a_command_with_a_quota_field_reports_its_bytes(kind):
    is_counted = any(command.quota_bytes() is not None for command in samples(kind))
    assert is_counted == ("quota" in kind.__struct_fields__)


@each([kind for kind in COMMANDS if "trusted_at" in kind.__struct_fields__])
def test_a_command_gets_each_trusted_time_that_it_has_a_field_for(kind):
    fields = [name for name in kind.__struct_fields__ if name.startswith("trusted_")]

    async def trusted_time():
        return SimpleNamespace(earliest=1, latest=2)

    async def submit(_bucket, _key, command):
        return command

    locks = LockedBuckets(None, trusted_time, Metrics())
    command = replace(samples(kind)[0], **dict.fromkeys(fields))
    sent = asyncio.run(locks.submit(submit, None, b"key", command))
    assert None not in [getattr(sent, name) for name in fields]


@each(CLIENT_COMMANDS)
def test_the_write_path_validates_all_tags_that_a_command_stores(kind):
    """`DeleteKey` is exempt, because the gateway makes its marker without tags."""
    command, too_many = samples(kind)[0], tuple((f"tag{number}", "") for number in range(100))
    changes = [
        {name: replace(value, tags=too_many)}
        for name, value in msgspec.structs.asdict(command).items()
        if hasattr(value, "tags") and kind is not DeleteKey
    ]
    changes += [{"tags": too_many, "acl": None}] if hasattr(command, "tags") else []
    for change in changes:
        with pytest.raises(ObjstoreError, match="(?i)tags"):
            validate(replace(command, **change))


def test_every_replica_event_and_report_has_a_handler(tmp_path):
    """An event can join `Event` only through a union that says whether a full drive keeps or drops it."""
    defined = {
        kind
        for _name, kind in inspect.getmembers(events, inspect.isclass)
        if kind.__module__ == events.__name__ and issubclass(kind, msgspec.Struct)
    }
    assert defined == {*get_args(events.Event), *get_args(events.Report)}
    classified = (events.Proposal, *get_args(events.SentOnce), *get_args(events._Droppable))
    assert Counter(classified) == Counter(get_args(events.Event))
    assert set(ReplicaHost._reports) == set(get_args(events.Report))
    assert all(hasattr(ReplicaHost, name) for name in ReplicaHost._reports.values())
    with closing(open_catalog_writer(tmp_path / "catalog.sqlite")) as connection:
        handlers = ReplicaMachine(connection, "replica", None)._handlers
    # The store handles `ImageRoundSent` itself.
    assert {*handlers, events.ImageRoundSent} == set(get_args(events.Event))
