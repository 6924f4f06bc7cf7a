"""Wire and stored formats of earlier releases, checked against their golden samples.

Classes are found by their layout, so a class without a tag can be moved or renamed freely. A struct can gain fields at the
end if they have defaults. `tests/samples/write_formats.py` generates the samples.
"""

from __future__ import annotations

import base64
import enum
import inspect
from collections import defaultdict
from contextlib import suppress
from functools import cache

import msgspec
import pytest

from objstore.model.errors import ObjstoreError, error_from_parts
from tests.compatibility import discovery
from tests.compatibility.released import differences, section_of_all

FORMATS = {
    section: section_of_all("formats.json", section)
    for section in (
        *("records", "enums", "envelopes", "errors"),
        *("catalog_calls", "rpc_methods", "control_keys"),
    )
}
RECORDS = FORMATS["records"]

RENAMED_FIELDS: dict[str, dict[str, str]] = {
    "HealCheckpoint": {
        "level": "min_urgency",
        "left_over": "skipped_urgency",
        "left": "remaining",
        "left_s": "eta_s",
    }
}
"""New field names by released class name, without its module, and released field name.

Only for structs with `array_like` and for named tuples, which encode positions instead of names.
"""


@cache
def short(name):
    return unprefixed(name).rpartition(".")[2]


def unprefixed(key):
    """Return a key of `FORMATS` without its release."""
    return key.partition(":")[2]


def has_layout(kind, name):
    """Return whether a class has the layout of a released record, apart from appended fields."""
    layout, released = discovery.layout_of(kind), RECORDS[name]
    if (
        layout is None
        or layout["encoding"] != released["encoding"]
        or layout["tag"] != released["tag"]
    ):
        return False
    renamed = {} if released["encoding"] == "map" else RENAMED_FIELDS.get(short(name), {})
    fields = [renamed.get(field, field) for field in released["fields"]]
    if released["encoding"] == "tuple":  # Decoders reject a named tuple with extra items.
        return layout["fields"] == fields
    if released["encoding"] == "map" and kind.__name__ == short(name):  # Order does not matter.
        return set(fields) <= set(layout["fields"])
    return layout["fields"][: len(fields)] == fields


@cache
def namesakes():
    """Return the keys of `RECORDS` by release and class name."""
    found = defaultdict(list)
    for name in RECORDS:
        found[name.partition(":")[0], short(name)].append(name)
    return found


@cache
def classes_named(name):
    return [kind for kind in discovery.classes() if kind.__name__ == name]


@cache
def successors(name):
    """Return the current classes that can be the released record: those with its name, or else renamed ones."""
    if found := [kind for kind in classes_named(short(name)) if has_layout(kind, name)]:
        return found
    matching = [kind for kind in discovery.classes() if has_layout(kind, name)]
    release = name.partition(":")[0]
    return [
        kind
        for kind in matching
        if not any(has_layout(kind, other) for other in namesakes()[release, kind.__name__])
    ]


def round_trip_problems(kind, samples):
    """Decode and re-encode samples. Return the errors, and the differences that the release would notice."""
    problems = []
    for data in map(base64.b64decode, samples):
        try:
            again = msgspec.msgpack.encode(msgspec.msgpack.decode(data, type=kind))
        except msgspec.DecodeError as error:
            problems.append(f"{kind} does not decode a sample: {error}")
        else:
            problems += differences(msgspec.msgpack.decode(data), msgspec.msgpack.decode(again))
    return problems


@pytest.mark.parametrize("name", RECORDS)
def test_released_record_round_trips(name):
    """The tag, field names and field order are unchanged, and released bytes survive decoding and encoding."""
    layout = {key: value for key, value in RECORDS[name].items() if key != "samples"}
    kinds = successors(name)
    assert kinds, f"no class has the released layout {layout}; see also RENAMED_FIELDS"
    problems = [round_trip_problems(kind, RECORDS[name]["samples"]) for kind in kinds]
    assert min(problems, key=len) == []


@pytest.mark.parametrize("name", FORMATS["enums"])
def test_released_enum_values_keep_their_meaning(name):
    """No value disappears, and a member that keeps its name keeps its value."""
    released = FORMATS["enums"][name]
    enums = [kind for kind in discovery.classes() if issubclass(kind, enum.Enum)]
    named = [kind for kind in enums if kind.__name__ == short(name)]
    members = [{member.name: member.value for member in kind} for kind in named or enums]
    assert any(
        all(
            value in now.values() and now.get(key, value) == value
            for key, value in released.items()
        )
        for now in members
    ), f"no enum has the released members {released}"


def test_released_envelopes_are_decoded():
    """Some codec accepts each released envelope: its version byte, checksum and payload."""
    codecs = discovery.record_codecs()
    unreadable = set(FORMATS["envelopes"])
    for name, sample in FORMATS["envelopes"].items():
        data = base64.b64decode(sample)
        for codec in codecs:
            with suppress(ObjstoreError):
                again = codec.encode(codec.decode(data))
                payloads = (msgspec.msgpack.decode(envelope[9:]) for envelope in (data, again))
                if again[0] == data[0] and not any(differences(*payloads)):
                    unreadable.discard(name)
    assert unreadable == set()


def test_released_error_names_are_rebuilt():
    """Errors travel by class name in RPC responses and stored results. Callers catch them by their base classes."""
    discovery.modules()
    for key, bases in FORMATS["errors"].items():
        name = unprefixed(key)
        error = error_from_parts(name, "message", {"count": 1})
        assert error.to_parts() == (name, "message", {"count": 1})
        assert set(bases) <= {base.__name__ for base in type(error).__mro__}, name


@pytest.mark.parametrize("key", FORMATS["catalog_calls"])
def test_released_catalog_call_round_trips(key):
    """The method name and parameter names of a `Catalog` read are its RPC request."""
    name, released = unprefixed(key), FORMATS["catalog_calls"][key]
    parameters = inspect.signature(getattr(discovery.class_named("Catalog"), name)).parameters
    assert set(released["parameters"]) <= set(parameters)
    request, response = discovery.catalog_call(name)
    assert round_trip_problems(request, released["requests"]) == []
    assert round_trip_problems(response, released["responses"]) == []


@pytest.fixture(scope="module")
def declared():
    found = discovery.declared_strings()
    # Releases declared `jobs/`, and used it only to build this prefix.
    return found | {"jobs/"} if "jobs/move-" in found else found


@pytest.mark.parametrize("section", ["rpc_methods", "control_keys"])
def test_released_names_are_still_declared(section, declared):
    """Older nodes call RPC methods by name, and existing stores hold records under these control-store keys."""
    assert [key for key in FORMATS[section] if unprefixed(key) not in declared] == []
