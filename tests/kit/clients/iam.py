"""An IAM and STS client that signs with botocore and sends requests with the temporary credentials it receives.

`web` is a node that is driven as ASGI (`tests/http/conftest.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any
from unittest import mock
from urllib.parse import urlencode

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from objstore.testing.raw_client import RawCall

__all__ = ["Iam", "Session"]

HOST = "store.example"
ROOT = ("root-key", "root-secret-0123456789")


class Iam:
    """Sends actions with somebody's keys, or without any."""

    def __init__(self, web: Any, keys: tuple[str, ...] | None = ROOT, service: str = "iam") -> None:
        self.web, self.keys, self.service = web, keys, service

    async def send(self, action: str, **parameters: str) -> Any:
        """Return the answer to an action."""
        body = urlencode({"Action": action, "Version": "2010-05-08", **parameters}).encode()
        headers = {"Host": HOST, "Content-Type": "application/x-www-form-urlencoded; charset=utf-8"}
        request = AWSRequest("POST", f"http://{HOST}/", headers=headers, data=body)
        if self.keys:
            with mock.patch("botocore.auth.get_current_datetime", return_value=self.web.moment):
                SigV4Auth(Credentials(*self.keys), self.service, "us-east-1").add_auth(request)
        sent = tuple((name.lower(), value) for name, value in request.headers.items())
        return await self.web.send(RawCall("POST", "/", (), sent, body))

    async def do(self, action: str, **parameters: str) -> Any:
        """Return the answer to an action that has to succeed."""
        answer = await self.send(action, **parameters)
        assert answer.status == 200, answer.body
        return answer

    async def make(self, name: str, *policies: str) -> tuple[str, str]:
        """Make a user with keys; return them."""
        await self.do("CreateUser", UserName=name)
        for arn in policies:
            await self.do("AttachUserPolicy", UserName=name, PolicyArn=arn)
        shown = await self.do("CreateAccessKey", UserName=name)
        return shown.element("AccessKeyId"), shown.element("SecretAccessKey")


class Session:
    """Somebody with temporary credentials."""

    def __init__(self, web: Any, answer: Any) -> None:
        self.web = web
        self.keys = answer.element("AccessKeyId"), answer.element("SecretAccessKey")
        self.token = answer.element("SessionToken")

    async def ask(
        self,
        method: str,
        path: str,
        query: Sequence[tuple[str, str]] = (),
        *,
        token: str | None = None,
    ) -> Any:
        """Return the answer to a request of S3."""
        headers = [("x-amz-security-token", token or self.token)]
        return await self.web.as_user(*self.keys).ask(method, path, query, headers)
