"""The state machine behind the simulated log: a few keys, conditional writes, op-ids and a rolling state hash.

It imitates the catalog's semantics without sharing its code. A write gives its key a new version (the unique op-id), a condition
compares the current version, a rejection is a result, and a repeated op-id returns the first result (trap T7). `specification`
models one key in the same way, for the linearizability checker.
"""

from __future__ import annotations

from collections.abc import Hashable
from enum import IntEnum

import msgspec
import xxhash

from objstore.consensus import Entry
from objstore.consensus.messages import COMMAND
from objstore.model.errors import InvariantError

__all__ = ["Answer", "Command", "CommandKind", "KeyValueMachine", "is_read", "specification"]

Answer = tuple[bool, int]
"""Whether it was done, and the version of the key afterwards; version 0 = the key is not there."""


class CommandKind(IntEnum):
    """What a client asks for."""

    GET = 0
    """Never a command in the log: a read."""
    PUT = 1
    PUT_IF_MATCH = 2
    """Write if `expected` is the current version."""
    PUT_IF_ABSENT = 3
    DELETE = 4


_GET, _PUT, _DELETE = CommandKind.GET, CommandKind.PUT, CommandKind.DELETE
_PUT_IF_MATCH, _PUT_IF_ABSENT = CommandKind.PUT_IF_MATCH, CommandKind.PUT_IF_ABSENT


class Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One mutation, or a read; `op_id` is the version that a write gives."""

    op_id: int
    kind: int
    key: int
    expected: int = 0

    def encode(self) -> bytes:
        """Return the payload of the command's entry."""
        return _ENCODER.encode(self)


_ENCODER = msgspec.json.Encoder()
_DECODER = msgspec.json.Decoder(Command)


def judge(current: int, command: Command) -> tuple[int, bool]:
    """Return the version of the key after the command, and whether the command was done."""
    kind = command.kind
    if kind == _PUT:
        return command.op_id, True
    if kind == _DELETE:
        return 0, True
    if kind == _PUT_IF_MATCH:
        is_met = current == command.expected and current != 0
    elif kind == _PUT_IF_ABSENT:
        is_met = current == 0
    else:
        return current, True
    return (command.op_id, True) if is_met else (current, False)


def specification(state: Hashable, action: object) -> tuple[Hashable, object]:
    """Say what one key does: the state is its version, the action a `Command`, the answer an `Answer`."""
    version, is_done = judge(state, action)  # type: ignore[arg-type]
    return version, (is_done, version)


def is_read(action: object, answer: object) -> bool:
    """Tell whether this command with this answer changed nothing: a read, or a refusal."""
    return action.kind == _GET or not answer[0]  # type: ignore[attr-defined, index]


class KeyValueMachine:
    """The state of one replica after some entry. Replicas share it: nobody changes a state that others can see."""

    __slots__ = ("_entry", "_next", "answer", "digest", "fresh_op_id", "results", "values")

    def __init__(self) -> None:
        self.values: dict[int, int] = {}
        self.results: dict[int, Answer] = {}
        """Answers by op-id."""
        self.digest = 0
        """Rolls over every entry and its answer, so that equal digests mean equal histories."""
        self.answer: Answer | None = None
        """What the last entry was answered, if it was a command."""
        self.fresh_op_id = 0
        """The last entry's op-id if it was a command that was done for the first time, else 0."""
        self._entry: Entry | None = None
        self._next: KeyValueMachine | None = None

    def after(self, entry: Entry) -> KeyValueMachine:
        """Return the state after an entry, which is computed once for all replicas that are in this state."""
        twin = self._next
        if twin is None or entry is not self._entry:
            twin = self._next = self.copy()
            twin.take(entry)
            self._entry = entry
        return twin

    def take(self, entry: Entry) -> None:
        """Apply an entry to a state that nobody else has seen."""
        payload = entry.payload
        if not isinstance(payload, bytes):
            raise InvariantError("a payload of a replicated log is bytes")
        if entry.kind is COMMAND:
            self.answer = self.apply(payload)
        seen = f"{entry.index} {entry.epoch} {self.answer} ".encode() + payload
        self.digest = xxhash.xxh3_64_intdigest(seen, self.digest)

    def apply(self, payload: bytes) -> Answer:
        """Do a command and return its answer."""
        command = _DECODER.decode(payload)
        known = self.results.get(command.op_id)
        if known is not None:
            self.fresh_op_id = 0
            return known
        self.fresh_op_id = command.op_id
        version, is_done = judge(self.values.get(command.key, 0), command)
        self.values[command.key] = version
        answer = self.results[command.op_id] = (is_done, version)
        return answer

    def get(self, key: int) -> Answer:
        """Answer a read."""
        return True, self.values.get(key, 0)

    def copy(self) -> KeyValueMachine:
        """Return the same state, to be changed while this one stays."""
        twin = type(self)()
        twin.values = self.values.copy()
        twin.results = self.results.copy()
        twin.digest = self.digest
        return twin

    def restored(self) -> KeyValueMachine:
        """Return what a restart finds on the disk, and another replica in an image."""
        return self
