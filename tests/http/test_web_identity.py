"""Roles for whom somebody else vouches: tokens of an issuer that runs here, on loopback."""

from __future__ import annotations

import base64
import json

import anyio
import boto3
import jwt
import pytest
from botocore import UNSIGNED
from botocore.config import Config
from cryptography.hazmat.primitives.asymmetric import ec

from objstore.iam.errors import InvalidInput
from objstore.iam.oidc.issuer_keys import issuer_name
from objstore.server.gateway.issuer_documents import fetch_document
from tests.kit.clients.iam import Iam, Session
from tests.kit.clients.issuer import public_jwk, running_issuer
from tests.kit.clients.tokens import sign

HOUR_S = 3600
LISTS = json.dumps(
    {"Statement": {"Effect": "Allow", "Action": "s3:ListAllMyBuckets", "Resource": "*"}}
)
READS = json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:Get*", "Resource": "*"}})


@pytest.fixture
def issuer():
    with running_issuer() as one:
        yield one


class Visitor:
    """Has no keys, only tokens."""

    def __init__(self, web, arn):
        self.sts, self.web = Iam(web, None), web
        self.role = {"RoleArn": arn, "RoleSessionName": "visit"}

    async def show(self, token, **more):
        named = {**self.role, "WebIdentityToken": token, **more}
        return await self.sts.send("AssumeRoleWithWebIdentity", **named)


async def role_for(web, issuer):
    """Make a role for the job `job` of an issuer."""
    iam = Iam(web)
    made = await iam.do(
        "CreateOpenIDConnectProvider", Url=issuer.url, **{"ClientIDList.member.1": "store"}
    )
    trust = {
        "Effect": "Allow",
        "Principal": {"Federated": made.element("OpenIDConnectProviderArn")},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"StringEquals": {f"{issuer.name}:sub": "job", f"{issuer.name}:aud": "store"}},
    }
    document = json.dumps({"Version": "2012-10-17", "Statement": [trust]})
    role = await iam.do("CreateRole", RoleName="jobs", AssumeRolePolicyDocument=document)
    await iam.do("PutRolePolicy", RoleName="jobs", PolicyName="p", PolicyDocument=READS)
    return Visitor(web, role.element("Arn"))


def test_a_token_gives_the_rights_of_a_role(run, issuer):
    """Jobs of a CI and pods of Kubernetes have no keys that could leak."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=b"hello")
        visitor = await role_for(web, issuer)
        answer = await visitor.show(issuer.token(web))
        assert answer.element("SubjectFromWebIdentityToken") == "job", answer.body
        session = Session(web, answer)
        assert (await session.ask("GET", "/box/k")).body == b"hello"
        assert (await session.ask("PUT", "/box/k")).code == "AccessDenied"

    run(story)


def test_boto3_takes_the_role_over_a_socket(http_server, issuer):
    """What SDKs do where a pod has a token: an unsigned request, whose answer their parser has to understand."""
    iam = boto3.client("iam", **http_server.client_arguments())
    made = iam.create_open_id_connect_provider(Url=issuer.url, ClientIDList=["store"])
    arn = made["OpenIDConnectProviderArn"]
    trust = {
        "Effect": "Allow",
        "Principal": {"Federated": arn},
        "Action": "sts:AssumeRoleWithWebIdentity",
    }
    role = iam.create_role(
        RoleName="pods", AssumeRolePolicyDocument=json.dumps({"Statement": [trust]})
    )["Role"]
    iam.put_role_policy(RoleName="pods", PolicyName="p", PolicyDocument=LISTS)
    nobody = {"aws_access_key_id": None, "aws_secret_access_key": None}
    sts = boto3.client(
        "sts",
        **{
            **http_server.client_arguments(),
            **nobody,
            "config": Config(signature_version=UNSIGNED),
        },
    )
    given = sts.assume_role_with_web_identity(
        RoleArn=role["Arn"], RoleSessionName="pod", WebIdentityToken=issuer.token(None)
    )
    assert (given["Provider"], given["Audience"]) == (arn, "store")
    keys = given["Credentials"]
    session = {
        "aws_access_key_id": keys["AccessKeyId"],
        "aws_secret_access_key": keys["SecretAccessKey"],
        "aws_session_token": keys["SessionToken"],
    }
    s3 = boto3.client("s3", **{**http_server.client_arguments(), **session})
    assert "Buckets" in s3.list_buckets()
    iam.delete_role_policy(RoleName="pods", PolicyName="p")
    iam.delete_role(RoleName="pods")
    iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=arn)


def test_other_tokens_are_refused(run, issuer):
    """Anybody can write a token; only what the issuer signed for this store and this role counts (s3 rule 7.2.2)."""

    async def story(web):
        visitor = await role_for(web, issuer)
        now_s = web.clock.at // 1000
        good = issuer.token(web)
        forged = {"iss": issuer.url, "sub": "job", "aud": "store", "exp": now_s + HOUR_S}
        unsigned = jwt.encode(forged, None, algorithm="none", headers={"kid": "first"})
        shared = sign(forged, "s" * 32, "HS256", {"kid": "first"})
        expected = {
            issuer.token(web, sub="other"): "AccessDenied",
            issuer.token(web, exp=now_s): "ExpiredTokenException",
            issuer.token(web, nbf=now_s + HOUR_S): "InvalidIdentityToken",
            issuer.token(web, aud="elsewhere"): "InvalidIdentityToken",
            issuer.token(web, aud=[]): "InvalidIdentityToken",
            issuer.token(web, iss=issuer.url + "/other"): "InvalidIdentityToken",
            issuer.token(web, exp="soon"): "InvalidIdentityToken",
            issuer.token(web, key=ec.generate_private_key(ec.SECP256R1())): "InvalidIdentityToken",
            unsigned: "InvalidIdentityToken",
            shared: "InvalidIdentityToken",
            good[:-4] + "AAAA": "InvalidIdentityToken",
            "x": "InvalidIdentityToken",
            "x" * 20_001: "InvalidIdentityToken",
            "": "ValidationError",
        }
        for token, code in expected.items():
            assert (await visitor.show(token)).code == code, (token, code)
        for arn in (visitor.role["RoleArn"] + "x", "arn:aws:iam::000000000000:role/jobs"):
            assert (await Visitor(web, arn).show(good)).status in {400, 403}
        tagged = {"Tags.member.1.Key": "team", "Tags.member.1.Value": "admins"}
        assert (await visitor.show(good, **tagged)).status == 200
        gone = {"OpenIDConnectProviderArn": (await visitor.show(good)).element("Provider")}
        await Iam(web).do("DeleteOpenIDConnectProvider", **gone)
        assert (await visitor.show(good)).code == "InvalidIdentityToken"

    run(story)


def test_keys_come_from_the_issuer_and_from_nowhere_else(run, issuer):
    """Neither a token, nor a redirection, nor the issuer's own document sends the server to another address."""

    async def story(web):
        visitor = await role_for(web, issuer)
        with running_issuer() as other:
            key = other.keys["first"]
            shown = public_jwk(key)
            certificate = base64.b64encode(b"x").decode()
            chosen = {"jku": other.jwks_uri, "x5u": other.url, "jwk": shown, "x5c": [certificate]}
            token = issuer.token(web, key=key, headers=chosen)
            assert (await visitor.show(token)).code == "InvalidIdentityToken"
            web.clock.at += 2 * HOUR_S * 1000
            issuer.jwks_uri = other.jwks_uri
            assert (await visitor.show(issuer.token(web))).code == "IDPCommunicationError"
            web.clock.at += 11_000
            issuer.moved_to = other.url + "/.well-known/openid-configuration"
            assert (await visitor.show(issuer.token(web))).code == "IDPCommunicationError"
            assert other.asked == []

    run(story)


def test_new_keys_are_found_and_made_up_ones_make_no_traffic(run, issuer):
    """Issuers change their keys; strangers must not be able to have the server ask for them all day."""

    async def story(web):
        visitor = await role_for(web, issuer)
        stranger = ec.generate_private_key(ec.SECP256R1())
        for number in range(20):
            token = issuer.token(web, kid=f"made-up-{number}", key=stranger)
            assert (await visitor.show(token)).code == "InvalidIdentityToken"
        assert len(issuer.asked) == 2
        issuer.keys["second"] = ec.generate_private_key(ec.SECP256R1())
        web.clock.at += 10_000
        assert (await visitor.show(issuer.token(web, kid="second"))).status == 200
        assert (await visitor.show(issuer.token(web))).status == 200
        assert len(issuer.asked) == 4

    run(story)


def test_providers_are_kept_as_terraform_wants_them(run, issuer):
    """It makes one, changes its clients and thumbprints, and finds everything as it left it."""

    async def story(web):
        iam = Iam(web)
        made = await iam.do("CreateOpenIDConnectProvider", Url=issuer.url)
        arn = {"OpenIDConnectProviderArn": made.element("OpenIDConnectProviderArn")}
        again = await iam.send("CreateOpenIDConnectProvider", Url=issuer.url)
        assert again.code == "EntityAlreadyExists"
        for client in ("a", "b"):
            await iam.do("AddClientIDToOpenIDConnectProvider", ClientID=client, **arn)
        await iam.do("RemoveClientIDFromOpenIDConnectProvider", ClientID="a", **arn)
        thumbprint = {"ThumbprintList.member.1": "f" * 40}
        await iam.do("UpdateOpenIDConnectProviderThumbprint", **thumbprint, **arn)
        shown = await iam.do("GetOpenIDConnectProvider", **arn)
        assert shown.element("ClientIDList") == "<member>b</member>"
        assert shown.element("ThumbprintList") == f"<member>{'f' * 40}</member>"
        listed = await iam.do("ListOpenIDConnectProviders")
        assert listed.element("Arn") == arn["OpenIDConnectProviderArn"]
        other = Iam(web, ("ann-key", "ann-secret-0123"))
        assert (await other.send("GetOpenIDConnectProvider", **arn)).code == "NoSuchEntity"
        refused = await other.send("CreateOpenIDConnectProvider", Url=issuer.url)
        assert refused.code == "AccessDenied"
        assert issuer.asked == []

    run(story)


def test_documents_have_an_end_and_are_there_or_not(issuer):
    """An issuer that went wrong must not fill the memory of the store."""

    async def story():
        assert b"jwks_uri" in await fetch_document(issuer.url + "/.well-known/openid-configuration")
        issuer.moved_to = issuer.url
        with pytest.raises(OSError, match="302"):
            await fetch_document(issuer.url)
        issuer.moved_to, issuer.jwks_uri = "", "x" * 300_000
        with pytest.raises(OSError, match="too large"):
            await fetch_document(issuer.url + "/.well-known/openid-configuration")

    anyio.run(story)


@pytest.mark.parametrize(
    "url",
    [
        *("", "issuer.example", "http://issuer.example", "ftp://issuer.example", "https://"),
        *("https://issuer.example?a=b", "https://issuer.example#a", "https://user@issuer.example"),
        *("https://issuer.example:x", "https://issuer.example:0", "https://issuer.example/a b"),
        *("https://issuer.example/\r\nHost: x", "http://127.0.0.1.issuer.example", "https://[::1"),
        "https://issuer.example/" + "a" * 255,
    ],
)
def test_an_issuer_is_reached_safely_or_not_at_all(url):
    """Whoever can change what goes over the wire could hand out keys of his own."""
    with pytest.raises(InvalidInput):
        issuer_name(url)


def test_issuers_on_this_machine_need_no_certificate():
    """To try it out, and for a log-in service beside the store."""
    for url in ("http://127.0.0.1:8080/realm", "http://localhost", "http://[::1]:1", "https://a.b"):
        assert issuer_name(url) == url.partition("://")[2]
