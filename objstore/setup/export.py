"""Export of an existing store as a setup file, in JSON and in TOML. Each secret is replaced by the name of a variable."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator
from typing import Any, Final

from objstore.iam.state.principals import PrincipalIds
from objstore.iam.state.records import Kind
from objstore.model.buckets.warehouse import is_warehouse
from objstore.model.objects import BucketRecord
from objstore.setup.bucket_settings import SETTINGS, read_setting, show_settings
from objstore.setup.iam_records import SECTIONS, IamRecords
from objstore.setup.store_services import StoreServices

_INLINE_TABLE_MEMBERS: Final = (
    "tags",
    "quota",
    "limit",
    "snapshot_schedules",
    "secret_key",
    "second_key",
    "inline_policies",
)
"""The members that an export writes as TOML's inline tables. Any other table is a document of AWS, and stays JSON."""


async def export_setup(store: StoreServices) -> tuple[dict[str, Any], list[str]]:
    """Return the store's setup file as JSON, and a description of each thing in the store that a file cannot declare."""
    omitted = await _omitted_from_store(store)
    file = {"buckets": await _export_buckets(store, omitted)}
    file |= await _export_identities(store, omitted)
    return file, omitted


async def _omitted_from_store(store: StoreServices) -> list[str]:
    """Describe the targets, other accounts, OIDC providers and LDAP mappings of a store. A file cannot declare any of them."""
    directory = store.directory
    root_account = store.root.identity.canonical_id
    omitted = [f"the target {target.name}" for target in await store.targets.list()]
    omitted += [
        f"the keys, quota and limit of the account {account.name}"
        for account in directory.accounts()
    ]
    omitted += [
        f"the OIDC provider {provider.name}" for provider in directory.providers(root_account)
    ]
    if any(directory.ldap.attached(root_account)):
        omitted.append("the policies of LDAP users and groups")
    return omitted


async def _export_buckets(store: StoreServices, omitted: list[str]) -> dict[str, Any]:
    """Return the declarations of root's buckets by name. Append to `omitted` what they cannot express, and the other buckets."""
    principals = PrincipalIds(store.directory)
    declarations = {}
    async for bucket in store.registry.scan():
        if bucket.owner != store.root.identity.canonical_id:
            omitted.append(f"the bucket {bucket.name} of another account")
        elif not bucket.is_deleting:
            declarations[str(bucket.name)] = await _export_bucket(store, bucket, principals)
            if bucket.acl:
                omitted.append(f"the ACL of the bucket {bucket.name}")
            if is_warehouse(bucket):
                omitted.append(f"the Iceberg warehouse of the bucket {bucket.name}")
        await asyncio.sleep(0)  # A store with many buckets must not block requests.
    return declarations


async def _export_bucket(
    store: StoreServices, bucket: BucketRecord, principals: PrincipalIds
) -> dict[str, Any]:
    """Return all settings of a bucket in the file's notation."""
    values = {setting: await read_setting(store, bucket, setting) for setting in SETTINGS}
    if bucket.policy_ids:
        # Like GetBucketPolicy, show the present names of the principals, and the IDs of deleted ones.
        text = bucket.policy.decode()
        values["policy"] = await principals.shown(text, bucket.policy_ids, bucket.owner)
    return show_settings(values)


async def _export_identities(store: StoreServices, omitted: list[str]) -> dict[str, Any]:
    """Return the file's sections for policies, groups, users and service accounts. Append to `omitted` what they cannot have."""
    records = await IamRecords.read(store)
    sections: dict[str, Any] = {}
    used_variables: set[str] = set()
    for (kind, _), record in records.items.items():
        if not _can_be_declared(kind, record, records):
            omitted.append(f"the {kind.value.replace('-', ' ')} {record.name}")
            continue
        declaration = records.show(kind, record)
        if kind is Kind.POLICY:
            if record.path != "/" or record.tags or record.description:
                omitted.append(f"the path, tags and description of the policy {record.name}")
        elif record.keys:
            declaration = _secret_reference(record.name, used_variables) | declaration
        if "second_key" in declaration:
            declaration["second_key"] |= _secret_reference(record.name, used_variables)
        sections.setdefault(SECTIONS[kind], {})[record.name] = declaration
    return sections


def _can_be_declared(kind: Kind, record: Any, records: IamRecords) -> bool:
    """Return whether a file can declare an IAM record. It cannot declare roles, or service accounts of LDAP and OIDC users."""
    if kind is Kind.SERVICE_ACCOUNT:
        belongs_to_root = not record.owner_id
        return belongs_to_root or record.owner_id in records.by_id
    return kind in SECTIONS


def _secret_reference(holder_name: str, used_variables: set[str]) -> dict[str, Any]:
    """Return a `secret_key` member that names a new environment variable, and add that variable to `used_variables`.

    The variable for the user amy is SECRET_KEY_AMY. If that name is used, it is SECRET_KEY_AMY_2, and so on.
    """
    stem = "SECRET_KEY_" + re.sub(r"\W", "_", holder_name.upper())
    variable = stem
    number = 1
    while variable in used_variables:
        number += 1
        variable = f"{stem}_{number}"
    used_variables.add(variable)
    return {"secret_key": {"env": variable}}


# --- TOML


def toml_lines(file: dict[str, Any]) -> Iterator[str]:
    """Yield the lines of an exported file as TOML, in ASCII. AWS's documents stay JSON, so that other tools can take them."""
    yield "# Set the variable of each secret_key. To keep the secret of an existing key, remove its secret_key instead."
    for section, declarations in file.items():
        if section == "policies":
            # A policy is a single document, so all policies share one table.
            yield from _toml_table(section, declarations, has_only_documents=True)
            continue
        for name, declaration in declarations.items():
            heading = f"{section}.{_toml_key(name)}"
            yield from _toml_table(heading, declaration, has_only_documents=False)


def _toml_table(heading: str, table: dict[str, Any], *, has_only_documents: bool) -> Iterator[str]:
    """Yield an empty line, the heading of a TOML table, and the lines of its members.

    A *document* is a value in AWS's JSON notation, such as a policy. It is written as a multi-line string of JSON, and not as an
    inline table. `has_only_documents` says that every member is one, whatever its name.
    """
    yield ""
    yield f"[{heading}]"
    for name, value in table.items():
        is_document = has_only_documents or name not in _INLINE_TABLE_MEMBERS
        assignment = f"{_toml_key(name)} = {_toml_value(value, is_document=is_document)}"
        yield from assignment.split("\n")


def _toml_value(value: Any, *, is_document: bool = False) -> str:
    """Return a JSON value in TOML's syntax. With `is_document`, a dict becomes a multi-line string of JSON, not a table."""
    if isinstance(value, dict) and is_document:
        # TOML's literal strings cannot escape their delimiter, so JSON escapes each apostrophe.
        text = json.dumps(value, indent=2).replace("'", "\\u0027")
        return f"'''\n{text}\n'''"
    if isinstance(value, dict):
        members = [f"{_toml_key(name)} = {_toml_value(member)}" for name, member in value.items()]
        return "{ " + ", ".join(members) + " }"
    if isinstance(value, list):
        items = [_toml_value(item, is_document=is_document) for item in value]
        return "[" + ", ".join(items) + "]"
    # Scalars are written as in JSON, except that TOML does not accept JSON's surrogate pairs as escapes.
    text = json.dumps(value, ensure_ascii=False)
    return re.sub(r"[^ -~]", _toml_escape, text)


def _toml_escape(match: re.Match[str]) -> str:
    """Return TOML's escape with eight hex digits for the matched character, which is not printable ASCII."""
    return f"\\U{ord(match[0]):08x}"


def _toml_key(name: str) -> str:
    """Return a name as a TOML key: bare if TOML allows that, and otherwise in quotes."""
    if re.fullmatch(r"[A-Za-z0-9_-]+", name):
        return name
    return _toml_value(name)
