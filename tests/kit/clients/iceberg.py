"""A client of the Iceberg REST protocol for an in-process node (`tests/http/conftest.py`)."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import quote, urlencode

from objstore.testing.raw_client import RawCall
from tests.kit.clients.iam import HOST, ROOT

CATALOG_KEY = ".objstore/iceberg-catalog.json"
SCHEMA = {"type": "struct", "fields": [{"id": 1, "name": "n", "type": "long", "required": False}]}
VENDED = (("x-iceberg-access-delegation", "vended-credentials"),)


def error_of(response: Any) -> tuple[int, str]:
    """Return the status and the type of an error document."""
    error = json.loads(response.body)["error"]
    assert error["code"] == response.status
    return response.status, error["type"].removesuffix("Exception")


def appending(
    snapshot_id: int, parent: int | None = None, branch: str = "main", number: int = 0
) -> dict[str, Any]:
    """Return a commit that adds a snapshot to a branch. Its sequence number is its ID unless one is given."""
    snapshot = {
        "snapshot-id": snapshot_id,
        "parent-snapshot-id": parent,
        "sequence-number": number or snapshot_id,
        "timestamp-ms": 1_750_000_000_000 + (number or snapshot_id),
        "manifest-list": f"s3://box/snap-{snapshot_id}.avro",
        "summary": {"operation": "append"},
    }
    ref = {"ref-name": branch, "type": "branch", "snapshot-id": snapshot_id}
    return {
        "requirements": [{"type": "assert-ref-snapshot-id", "ref": branch, "snapshot-id": parent}],
        "updates": [
            {"action": "add-snapshot", "snapshot": snapshot},
            {"action": "set-snapshot-ref", **ref},
        ],
    }


def updating(action: str, **fields: Any) -> dict[str, Any]:
    update = {"action": action} | {name.replace("_", "-"): v for name, v in fields.items()}
    return {"requirements": [], "updates": [update]}


def table_path(name: str) -> str:
    namespace, _, table = name.rpartition(".")
    return f"namespaces/{quote(namespace.replace('.', chr(0x1F)), '')}/tables/{quote(table, '')}"


class IcebergClient:
    """Uses the warehouse `box` with a bearer token."""

    def __init__(self, web: Any, token: str = "") -> None:
        self.web = web
        self.token = token

    @classmethod
    async def of_new_warehouse(cls, web: Any) -> IcebergClient:
        """Make `box` a warehouse with the namespace `db`, and return root's client."""
        response = await web.ask("PUT", "/_/api/v1/warehouses/box", body=b"{}")
        assert response.status == 200, response.body
        client = await cls(web).signed_in(*ROOT)
        await client.ok("POST", "namespaces", {"namespace": ["db"]})
        return client

    async def request_token(self, *headers: tuple[str, str], **form: str) -> Any:
        body = urlencode({"grant_type": "client_credentials"} | form).encode()
        return await self.web.send(RawCall("POST", "/_iceberg/v1/oauth/tokens", (), headers, body))

    async def signed_in(self, access_key: str, *secrets: str) -> IcebergClient:
        response = await self.request_token(client_id=access_key, client_secret=":".join(secrets))
        assert response.status == 200, response.body
        return IcebergClient(self.web, json.loads(response.body)["access_token"])

    async def send(
        self, method: str, path: str, body: Any = b"", headers: Any = (), **query: str
    ) -> Any:
        """A path without a leading slash is below the warehouse's prefix."""
        path = f"/_iceberg/v1{path}" if path.startswith("/") else f"/_iceberg/v1/box/{path}"
        headers = (("host", HOST), ("authorization", f"Bearer {self.token}"), *headers)
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        return await self.web.send(RawCall(method, path, tuple(query.items()), headers, data))

    async def ok(self, *arguments: Any, **query: Any) -> Any:
        response = await self.send(*arguments, **query)
        assert response.status in {200, 204}, response.body
        return json.loads(response.body or "null")

    async def fails(self, *arguments: Any, **query: Any) -> tuple[int, str]:
        return error_of(await self.send(*arguments, **query))

    async def create(self, name: str, **fields: Any) -> Any:
        folder = table_path(name).rpartition("/")[0]
        body = {"name": name.rpartition(".")[2], "schema": SCHEMA, **fields}
        return await self.ok("POST", folder, body, VENDED)

    async def load(self, name: str) -> Any:
        return await self.ok("GET", table_path(name), b"", VENDED)

    async def commit(self, name: str, change: Any) -> Any:
        return (await self.ok("POST", table_path(name), change))["metadata"]

    async def snapshot_ids(self, name: str) -> list[int]:
        return [one["snapshot-id"] for one in (await self.load(name))["metadata"]["snapshots"]]

    async def tables(self, namespace: str = "db") -> list[str]:
        listed = await self.ok("GET", f"namespaces/{namespace}/tables")
        return [one["name"] for one in listed["identifiers"]]


def vended_keys(loaded: Any) -> tuple[str, str, str]:
    config = loaded["storage-credentials"][0]["config"]
    return config["s3.access-key-id"], config["s3.secret-access-key"], config["s3.session-token"]


async def s3_with(web: Any, keys: tuple[str, ...], method: str, path: str, **query: str) -> Any:
    """Send an S3 request with temporary credentials. The path may be an s3:// URI."""
    headers = [("x-amz-security-token", keys[2])]
    path = quote(path.removeprefix("s3:/"))
    return await web.as_user(*keys[:2]).ask(method, path, query.items(), headers)
