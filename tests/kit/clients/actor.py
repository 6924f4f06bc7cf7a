"""A client with long-term or temporary credentials for every API of a node that is driven as ASGI (`tests/http/conftest.py`)."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from objstore.testing.raw_client import RawCall
from tests.kit.clients.iam import ROOT, Iam

__all__ = ["S3", "Actor", "allow", "deny", "open_link", "policy"]

S3 = "arn:aws:s3:::"


def allow(action: Any, resource: Any = "*", **more: Any) -> dict[str, Any]:
    """Return an Allow statement; a resource of None is left out, as in trust policies."""
    named = {} if resource is None else {"Resource": resource}
    return {"Effect": "Allow", "Action": action, **named, **more}


def deny(action: Any, resource: Any = "*", **more: Any) -> dict[str, Any]:
    """Return a Deny statement."""
    return allow(action, resource, **more) | {"Effect": "Deny"}


def policy(*statements: dict[str, Any]) -> str:
    """Return a policy document."""
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


async def open_link(web: Any, url: str) -> Any:
    """Open a share link without any other credentials."""
    parts = urlsplit(url)
    query = tuple(parse_qsl(parts.query, keep_blank_values=True))
    return await web.send(RawCall("GET", parts.path, query, (("host", parts.netloc),)))


@dataclass(frozen=True)
class Actor:
    """Signs with an access key, its secret and perhaps a session token; root by default."""

    web: Any
    keys: tuple[str, ...] = ROOT

    @property
    def iam(self) -> Iam:
        """Sends forms to IAM."""
        return Iam(self.web, self.keys)

    @property
    def sts(self) -> Iam:
        """Sends forms to STS."""
        return Iam(self.web, self.keys, "sts")

    async def s3(
        self,
        method: str,
        path: str,
        query: Sequence[tuple[str, str]] = (),
        headers: Sequence[tuple[str, str]] = (),
        body: bytes = b"",
    ) -> Any:
        """Return the response to a request that is signed for S3."""
        token = [("x-amz-security-token", text) for text in self.keys[2:]]
        client = self.web.as_user(*self.keys[:2])
        return await client.ask(method, path, query, [*headers, *token], body)

    async def api(self, method: str, path: str, document: Any = None, **query: str) -> Any:
        """Return status and JSON of the admin API."""
        body = b"" if document is None else json.dumps(document).encode()
        answer = await self.s3(method, f"/_/api/v1/{path}", tuple(query.items()), body=body)
        return answer.status, json.loads(answer.body)

    async def do(self, action: str, **document: Any) -> Any:
        """Return the result of an action such as `iam/CreateUser`, which has to succeed."""
        status, answer = await self.api("POST", action, document)
        assert status == 200, answer
        return answer

    async def arn(self, name: str) -> str:
        """Return an IAM ARN in this actor's account."""
        return f"arn:aws:iam::{(await self.do('sts/GetCallerIdentity'))['Account']}:{name}"

    async def user(self, name: str, *statements: dict[str, Any], **more: Any) -> Actor:
        """Create a user with an inline policy and an access key."""
        await self.do("iam/CreateUser", UserName=name, **more)
        if statements:
            text = policy(*statements)
            await self.do("iam/PutUserPolicy", UserName=name, PolicyName="own", PolicyDocument=text)
        key = (await self.do("iam/CreateAccessKey", UserName=name))["AccessKey"]
        return Actor(self.web, (key["AccessKeyId"], key["SecretAccessKey"]))

    async def role(self, name: str, *statements: dict[str, Any], **more: Any) -> str:
        """Create a role that trusts this account, unless `more` has a trust policy; return its ARN."""
        trust = allow("sts:*", None, Principal={"AWS": await self.arn("root")})
        asked = {"AssumeRolePolicyDocument": policy(trust), **more}
        arn: str = (await self.do("iam/CreateRole", RoleName=name, **asked))["Role"]["Arn"]
        text = policy(*statements)
        await self.do("iam/PutRolePolicy", RoleName=name, PolicyName="own", PolicyDocument=text)
        return arn

    async def session(self, action: str = "AssumeRole", **document: Any) -> Actor:
        """Return an actor with temporary credentials from STS."""
        named = {"RoleSessionName": "job"} if "RoleArn" in document else {}
        return self.holding(await self.do(f"sts/{action}", **named, **document))

    def holding(self, answer: Any) -> Actor:
        """Return the actor for the credentials in a result of STS."""
        names = ("AccessKeyId", "SecretAccessKey", "SessionToken")
        return Actor(self.web, tuple(answer["Credentials"][name] for name in names))

    async def put_bucket_policy(self, *statements: dict[str, Any], bucket: str = "box") -> None:
        """Replace a bucket policy."""
        body = policy(*statements).encode()
        answer = await self.s3("PUT", f"/{bucket}", [("policy", "")], body=body)
        assert answer.status == 204, answer.body
