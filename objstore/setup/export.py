"""The setup file of an existing store. Each secret is replaced by the name of a variable."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator
from itertools import count
from typing import Any, Final

from objstore.iam.state.principals import PrincipalIds
from objstore.iam.state.records import Kind
from objstore.model.buckets.warehouse import is_warehouse
from objstore.setup.bucket_settings import SETTINGS, read_setting, show_settings
from objstore.setup.iam_records import SECTIONS, IamRecords
from objstore.setup.store_services import StoreServices

_TABLES: Final = (
    "tags",
    "quota",
    "limit",
    "snapshot_schedules",
    "secret_key",
    "second_key",
    "inline_policies",
)


async def export_setup(store: StoreServices) -> tuple[dict[str, Any], list[str]]:
    """Return the file as JSON, and what the store has that a file cannot declare."""
    omitted = [f"the target {one.name}" for one in await store.targets.list()]
    omitted += [
        f"the keys, quota and limit of the account {one.name}" for one in store.directory.accounts()
    ]
    account = store.root.identity.canonical_id
    omitted += [f"the OIDC provider {one.name}" for one in store.directory.providers(account)]
    omitted += ["the policies of LDAP users and groups"] * any(
        store.directory.ldap.attached(account)
    )
    file, variables = {"buckets": await _buckets(store, omitted)}, set[str]()
    records = await IamRecords.read(store)
    for (kind, _), record in records.items.items():
        is_external = (
            kind is Kind.SERVICE_ACCOUNT
            and record.owner_id
            and record.owner_id not in records.by_id
        )
        if kind not in SECTIONS or is_external:
            omitted.append(f"the {kind.value.replace('-', ' ')} {record.name}")
            continue
        shown = records.show(kind, record)
        if kind is Kind.POLICY and (record.path != "/" or record.tags or record.description):
            omitted.append(f"the path, tags and description of the policy {record.name}")
        if kind is not Kind.POLICY and record.keys:
            shown = _secret(record.name, variables) | shown
        if "second_key" in shown:
            shown["second_key"] |= _secret(record.name, variables)
        file.setdefault(SECTIONS[kind], {})[record.name] = shown
    return file, omitted


async def _buckets(store: StoreServices, omitted: list[str]) -> dict[str, Any]:
    buckets, principals = {}, PrincipalIds(store.directory)
    async for bucket in store.registry.scan():
        if bucket.owner != store.root.identity.canonical_id:
            omitted.append(f"the bucket {bucket.name} of another account")
        elif not bucket.is_deleting:
            found = {name: await read_setting(store, bucket, name) for name in SETTINGS}
            if bucket.policy_ids:
                found["policy"] = await principals.shown(
                    bucket.policy.decode(), bucket.policy_ids, bucket.owner
                )
            buckets[str(bucket.name)] = show_settings(found)
            others = {"ACL": bucket.acl, "Iceberg warehouse": is_warehouse(bucket)}
            omitted += [
                f"the {name} of the bucket {bucket.name}" for name in others if others[name]
            ]
        await asyncio.sleep(0)
    return buckets


def _secret(holder: str, taken: set[str]) -> dict[str, Any]:
    stem = "SECRET_KEY_" + re.sub(r"\W", "_", holder.upper())
    names = (f"{stem}_{number}" if number > 1 else stem for number in count(1))
    taken.add(name := next(name for name in names if name not in taken))
    return {"secret_key": {"env": name}}


def toml_lines(file: dict[str, Any]) -> Iterator[str]:
    """Yield an exported file as ASCII. AWS's documents stay JSON, so that they can be copied to and from other tools."""
    yield "# Set the variable of each secret_key. To keep the secret of an existing key, remove its secret_key instead."
    for section, entries in file.items():
        tables = {f"{section}.{_key(name)}": table for name, table in entries.items()}
        for heading, table in ({section: entries} if section == "policies" else tables).items():
            yield from ("", f"[{heading}]")
            for name, value in table.items():
                text = _value(value, is_document=section == "policies" or name not in _TABLES)
                yield from f"{_key(name)} = {text}".split("\n")


def _value(value: Any, *, is_document: bool = False) -> str:
    if isinstance(value, dict) and is_document:
        text = json.dumps(value, indent=2).replace("'", "\\u0027")
        return f"'''\n{text}\n'''"
    if isinstance(value, dict):
        return (
            "{ " + ", ".join(f"{_key(name)} = {_value(one)}" for name, one in value.items()) + " }"
        )
    if isinstance(value, list):
        return "[" + ", ".join(_value(one, is_document=is_document) for one in value) + "]"
    return re.sub(
        r"[^ -~]", lambda found: f"\\U{ord(found[0]):08x}", json.dumps(value, ensure_ascii=False)
    )


def _key(name: str) -> str:
    return name if re.fullmatch(r"[A-Za-z0-9_-]+", name) else _value(name)
