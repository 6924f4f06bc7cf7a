"""An OIDC provider with one role, on a node that is driven as ASGI (`tests/http/conftest.py`)."""

from __future__ import annotations

import http.client
import json
from contextlib import closing
from typing import Any, Self
from urllib.parse import parse_qsl, urlsplit

from tests.kit.clients.iam import Iam
from tests.kit.clients.issuer import Issuer

__all__ = ["Federation", "policy"]


def policy(*statements: dict[str, Any]) -> str:
    """Return a policy document; statements allow unless they say otherwise."""
    complete = [{"Effect": "Allow", **statement} for statement in statements]
    return json.dumps({"Version": "2012-10-17", "Statement": complete})


class Federation:
    """The provider has the client ID `store` and a button in the console; the role is `federated`."""

    def __init__(self, web: Any, issuer: Issuer) -> None:
        self.web, self.issuer, self.iam = web, issuer, Iam(web)
        self.provider = self.role = ""

    @classmethod
    async def create(cls, web: Any, issuer: Issuer, *trust: dict[str, Any]) -> Self:
        """Create both. Each of `trust` adds to, or overrides, a statement that trusts every token."""
        self = cls(web, issuer)
        issuer.clock = web.clock
        await self.register()
        document = self._trust_policy(trust or ({},))
        made = await self.iam.do(
            "CreateRole", RoleName="federated", AssumeRolePolicyDocument=document
        )
        self.role = made.element("Arn")
        return self

    async def trust(self, *trust: dict[str, Any]) -> None:
        """Replace the role's trust policy; see `create`."""
        document = self._trust_policy(trust)
        await self.iam.do("UpdateAssumeRolePolicy", RoleName="federated", PolicyDocument=document)

    def _trust_policy(self, trust: tuple[dict[str, Any], ...]) -> str:
        plain = {
            "Principal": {"Federated": self.provider},
            "Action": "sts:AssumeRoleWithWebIdentity",
        }
        return policy(*(plain | statement for statement in trust))

    async def register(self) -> None:
        """Create the provider."""
        more = {"ClientIDList.member.1": "store"}
        more |= {"Tags.member.1.Key": "console", "Tags.member.1.Value": "Example"}
        made = await self.iam.do("CreateOpenIDConnectProvider", Url=self.issuer.url, **more)
        self.provider = made.element("OpenIDConnectProviderArn")

    async def permit(self, *statements: dict[str, Any]) -> None:
        """Replace the role's permissions."""
        named = {"RoleName": "federated", "PolicyName": "p"}
        await self.iam.do("PutRolePolicy", **named, PolicyDocument=policy(*statements))

    async def send(self, token: str, **parameters: str) -> Any:
        """Return the answer of STS to a token."""
        named = {"RoleArn": self.role, "RoleSessionName": "job", "WebIdentityToken": token}
        return await Iam(self.web, None).send("AssumeRoleWithWebIdentity", **named | parameters)

    async def assume(self, **claims: Any) -> Any:
        """Return the answer of STS to a new token with these claims."""
        return await self.send(self.issuer.token(self.web, **claims))

    async def sign_in(self, browser: Any) -> str:
        """Sign in to the console through the issuer; return the problem that the page is told, if any."""
        query = (("issuer", self.issuer.name), ("page", "http://127.0.0.1:9001/"))
        answer = await browser.ask("GET", "/session/openid/start", headers=(), query=query)
        there = urlsplit(answer.headers["location"])
        with closing(http.client.HTTPConnection(there.netloc, timeout=60)) as connection:
            connection.request("GET", f"{there.path}?{there.query}")
            back = urlsplit(connection.getresponse().getheader("location", ""))
        answer = await browser.ask("GET", back.path, headers=(), query=tuple(parse_qsl(back.query)))
        return str(answer.headers["location"].partition("problem=")[2])
