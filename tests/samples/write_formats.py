"""Generator of the golden samples of a release's wire and stored formats: `formats.json`, `rpc_methods.json` and `openapi.json`.

Run it from the repository root, with the release's package first on the import path:

    release=$(mktemp -d) && git archive 776c96fe objstore | tar -x -C "$release"
    PYTHONPATH=$release .venv/bin/python tests/samples/write_formats.py tests/samples/776c96fe

Never regenerate the samples of a release to make a test pass. Give a new release its own directory. The module names in
this file are those of 776c96fe.
"""

import ast
import base64
import enum
import inspect
import itertools
import re
import sys
import tempfile
from pathlib import Path
from typing import get_args

import msgspec
from msgspec import inspect as types

import objstore
from objstore.drive_management.minio_notes import Outcome
from objstore.rpc.method import BulkMethod, Method, SizedMethod
from tests.compatibility import discovery
from tests.compatibility.released import dump_sample
from tests.kit.machines.mixed_cluster import MixedCluster

NOT_OUR_FORMATS = (
    "objstore.etcd.",
    "objstore.console.openid",
    "objstore.api.minio.",
    "objstore.api.scrapes",
    "objstore.minio_takeover.importer_process",
    "objstore.encryption.vault_client",
    "objstore.iam.oidc.issuer_keys",
    "objstore.iam.oidc.web_identity",
    "objstore.importer.iam_admin",
    "objstore.importer.bucket_translations",
    "objstore.importer.minio.",
    "objstore.setup.file",
)
"""Modules that decode the formats of etcd, MinIO, Vault and OIDC providers, messages between processes of one build, or the
setup file, whose sample is in `write_setup_stores.py`."""
WORKER_ASSIGNMENT = "Assignment"
"""Contains the settings tree. The main process only sends it to workers of the same build."""
CATALOG_CALLS = (
    *("find", "find_parts", "find_upload", "list_current", "list_parts"),
    *("list_uploads", "list_versions", "usage", "versioning", "changes"),
    *("list_changed", "snapshots", "partition_states"),
)
CONTROL_KEY = re.compile(
    r"level|runs|steward|(?!application|binary|config/|etcd|objstore|openid|text)[-a-z]+/.*"
)
RECORD_TYPES = (types.StructType, types.NamedTupleType)
TRANSPORTS = {"framed": Method, "bulk": BulkMethod, "either": SizedMethod}


def decoded_types():
    """Yield every type that the package passes to a msgspec decoder."""
    for module in discovery.modules():
        if module.__name__.startswith(NOT_OUR_FORMATS):
            continue
        yield from (v.type for v in vars(module).values() if isinstance(v, msgspec.msgpack.Decoder))
        for node in ast.walk(discovery.syntax_tree(module)):
            if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("decode"):
                texts = [ast.unparse(word.value) for word in node.keywords if word.arg == "type"]
                for text in texts:
                    if text not in {"kind", "self._form", WORKER_ASSIGNMENT}:
                        yield eval(text, vars(module))
    yield Outcome  # Its decoder takes the type from an attribute.
    for method in discovery.rpc_methods():
        if method.name != "worker.assignment":
            yield from get_args(method.__orig_class__)


def nested_types(info, enclosing=()):
    """Yield a type and all types that it contains."""
    yield info
    children = [field.type for field in getattr(info, "fields", ())]
    children += [*getattr(info, "types", ()), *getattr(info, "item_types", ())]
    children += [getattr(info, name, None) for name in ("item_type", "key_type", "value_type")]
    for child in filter(None, children):
        if not any(child is outer for outer in enclosing):
            yield from nested_types(child, (*enclosing, info))


def serialized_classes():
    """Return the structs, named tuples and enums that are stored or sent."""
    roots = [*decoded_types(), *(codec._decoder.type for codec in discovery.record_codecs())]
    roots += [discovery.catalog_call(name)[1] for name in CATALOG_CALLS]
    for kind in discovery.classes():
        is_array = issubclass(kind, msgspec.Struct) and kind.__struct_config__.array_like
        if is_array and not kind.__subclasses__():
            roots.append(kind)
    return {
        info.cls
        for root in roots
        for info in nested_types(types.type_info(root))
        if isinstance(info, (*RECORD_TYPES, types.EnumType))
        if info.cls.__name__ != "_Table"  # Describes a file of the package itself.
    }


def choices(info):
    """Return the alternatives of a type that has a finite number of them."""
    if isinstance(info, types.EnumType):
        return list(info.cls)
    if isinstance(info, types.BoolType):
        return [True, False]
    return getattr(info, "types", None) or getattr(info, "values", ())


def example(info, variant, numbers, enclosing=()):
    """Return a value of a type. All scalars differ, and `variant` selects among alternatives.

    A map whose values are of an `enclosing` type stays empty, which ends the recursion.
    """
    number = next(numbers)

    def of(child):
        return example(child, variant, numbers, (*enclosing, info))

    if options := choices(info):
        chosen = options[variant % len(options)]
        if isinstance(info, types.UnionType):
            return example(chosen, variant // len(options), numbers, enclosing)
        return chosen
    if isinstance(info, (*RECORD_TYPES, types.DataclassType)):
        return info.cls(**{field.name: of(field.type) for field in info.fields})
    if isinstance(info, types.TupleType):
        return tuple(map(of, info.item_types))
    if isinstance(info, types.CollectionType):
        return [of(info.item_type)]
    if isinstance(info, types.DictType):
        is_recursive = any(info.value_type is outer for outer in enclosing)
        return {} if is_recursive else {of(info.key_type): of(info.value_type)}
    if isinstance(info, types.IntType):
        return number if info.le is None else min(number, info.le)
    return {
        types.FloatType: number + 0.5,
        types.StrType: f"s{number}",
        types.BytesType: b"b%d" % number,
        types.MemoryViewType: b"b%d" % number,
        types.CustomType: b"b%d" % number,
        types.AnyType: number,
        types.RawType: number,
        types.NoneType: None,
    }[type(info)]


def examples(kind, encode=msgspec.msgpack.encode, limit=None):
    """Return encoded values of a type in Base64: one for each alternative of its widest union or enum."""
    info = types.type_info(kind)
    count = limit or max(1, *(len(choices(part)) for part in nested_types(info)))
    values = (example(info, variant, itertools.count(1)) for variant in range(count))
    return list(dict.fromkeys(base64.b64encode(encode(value)).decode() for value in values))


def constants(pattern):
    """Return the declared control keys and the module-level strings that match a pattern, each with its qualified name."""
    return {
        value.value: f"{module.__name__}.{node.target.id}"
        for module in discovery.modules()
        for node in discovery.syntax_tree(module).body
        if isinstance(node, ast.AnnAssign)
        for is_declared in [ast.unparse(node).partition(" = ")[2].startswith("_key(")]
        for value in [node.value.args[0] if is_declared else node.value]
        if isinstance(value, ast.Constant) and (is_declared or pattern.fullmatch(str(value.value)))
    }


def formats():
    """Return the sections of `formats.json`."""
    named = {f"{kind.__module__}.{kind.__name__}": kind for kind in serialized_classes()}
    enums = {name: kind for name, kind in named.items() if issubclass(kind, enum.Enum)}
    calls = {name: discovery.catalog_call(name) for name in CATALOG_CALLS}
    catalog = discovery.class_named("Catalog")
    return {
        "records": {
            name: {**discovery.layout_of(kind), "samples": examples(kind)}
            for name, kind in named.items()
            if name not in enums
        },
        "enums": {name: {one.name: one.value for one in kind} for name, kind in enums.items()},
        "envelopes": {
            envelope_name(codec._decoder.type): examples(codec._decoder.type, codec.encode, 1)[0]
            for codec in discovery.record_codecs()
        },
        "errors": discovery.error_families(),
        "catalog_calls": {
            name: {
                "parameters": list(inspect.signature(getattr(catalog, name)).parameters)[1:],
                "requests": examples(request, limit=2),
                "responses": examples(response, limit=2),
            }
            for name, (request, response) in calls.items()
        },
        "rpc_methods": {method.name: type(method).__name__ for method in discovery.rpc_methods()},
        "control_keys": constants(CONTROL_KEY),
    }


def envelope_name(kind):
    """Return a short name for the payload type of a `RecordCodec`."""
    info = types.type_info(kind)
    first = next((part.cls for part in nested_types(info) if isinstance(part, RECORD_TYPES)), None)
    if first is None:
        return str(kind)
    return f"{first.__module__}.{first.__name__}" + ("" if first is kind else "[]")


def rpc_bodies():
    """Return the sections of `rpc_methods.json`. Methods with their own codecs are older, and have samples from fadf873."""
    sections = {transport: {} for transport in TRANSPORTS}
    transport_of = {kind: transport for transport, kind in TRANSPORTS.items()}
    for method in discovery.rpc_methods():
        kinds = get_args(method.__orig_class__)
        if {"request", "response"} & vars(method).keys() or bytes in kinds:
            continue
        sides = [[""] if kind is type(None) else examples(kind, limit=2) for kind in kinds]
        rows = sections[transport_of[type(method)]]
        label = f"{method.name} (reverse)" if method.name in rows else method.name
        rows[label] = sides
    return sections


def write(directory):
    """Write the three samples."""
    dump_sample(directory / "rpc_methods.json", rpc_bodies())
    dump_sample(directory / "formats.json", formats())
    with tempfile.TemporaryDirectory() as folder, MixedCluster(Path(folder)) as cluster:
        cluster.start_all(Path(objstore.__file__).parents[1])
        document = cluster.admin(0, "openapi.json")
    sections = {"paths": document["paths"], "schemas": document["components"]["schemas"]}
    dump_sample(directory / "openapi.json", sections)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
