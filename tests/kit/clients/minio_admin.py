"""An in-process client of the MinIO admin API. Tests replace the server's `derive_key` with `cheap_key`."""

from __future__ import annotations

import hashlib
import json
from typing import Any

from objstore.api.minio import app
from objstore.api.minio import body_encryption as encryption

SECRET = "eight888"
MC = (("user-agent", "MinIO (linux; amd64) madmin-go/3.0.70 mc/RELEASE"),)


def cheap_key(secret: str, salt: bytes | None = None) -> encryption.BodyKey:
    salt = salt or bytes(32)
    return encryption.BodyKey(salt, hashlib.sha256(salt + secret.encode()).digest())


def policy(*statements: dict[str, Any]) -> dict[str, Any]:
    return {"Version": "2012-10-17", "Statement": list(statements)}


def allow(*actions: str, **more: object) -> dict[str, Any]:
    return {"Effect": "Allow", "Action": list(actions), **more}


def deny(*actions: str, **more: object) -> dict[str, Any]:
    return {"Effect": "Deny", "Action": list(actions), **more}


class Admin:
    """Sends admin requests with one key pair. A call returns the JSON response, or the error code."""

    def __init__(self, web: Any, token: str = "") -> None:
        self.web = web
        self._headers = (*MC, ("x-amz-security-token", token)) if token else MC

    def using(self, access_key: str, secret: str = SECRET) -> Admin:
        return Admin(self.web.as_user(access_key, secret))

    async def __call__(self, name: str, document: object = None, /, **query: str) -> Any:
        route = next(one for one in app.ROUTES.values() if one.path == name)
        key = cheap_key(self.web.client.secret_key)
        body = document if isinstance(document, bytes) else b""
        if isinstance(document, dict | str):
            body = (document if isinstance(document, str) else json.dumps(document)).encode()
            body = encryption.encrypt(key, body) if route.decrypts else body
        path = name if name.startswith("/") else f"/minio/admin/v3/{name}"
        answer = await self.web.ask(route.method, path, query.items(), self._headers, body)
        if answer.status >= 400:
            return json.loads(answer.body)["Code"]
        content = encryption.decrypt(key, answer.body) if route.encrypts else answer.body
        if name == "get-config-kv":
            return content
        return json.loads(content) if content else None

    async def user(self, name: str, *statements: dict[str, Any]) -> Admin:
        """Create a user, with a policy of the same name if there are statements."""
        assert await self("add-user", {"secretKey": SECRET}, accessKey=name) is None
        if statements:
            assert await self("add-canned-policy", policy(*statements), name=name) is None
            assert (await self.attach(name, user=name))["policiesAttached"] == [name]
        return self.using(name)

    async def attach(self, *policies: str, **target: str) -> Any:
        return await self("idp/builtin/policy/attach", {"policies": policies, **target})

    async def service_account(self, name: str, **more: object) -> Admin | str:
        created = await self(
            "add-service-account", {"accessKey": name, "secretKey": SECRET, **more}
        )
        return created if isinstance(created, str) else self.using(name)

    async def s3(self) -> list[int]:
        """Return the statuses of a write and a read."""
        return [(await self.web.ask(method, "/box/k")).status for method in ("PUT", "GET")]

    async def iam(self, action: str, **parameters: object) -> Any:
        service = "sts" if action in {"AssumeRole", "GetSessionToken"} else "iam"
        body = json.dumps(parameters).encode()
        return json.loads(
            (await self.web.ask("POST", f"/_/api/v1/{service}/{action}", body=body)).body
        )
