"""The worker processes of a node share the cached keys of an OIDC issuer."""

from __future__ import annotations

import json
from contextlib import ExitStack
from urllib.parse import urlencode

import boto3
import pytest

from objstore.testing import S3Server
from tests.kit.clients.issuer import running_issuer
from tests.kit.clients.processes import connect, process_of

pytestmark = pytest.mark.system


def create_role(server, issuer):
    iam = boto3.client("iam", **server.client_arguments())
    provider = iam.create_open_id_connect_provider(Url=issuer.url, ClientIDList=["store"])
    statement = {
        "Effect": "Allow",
        "Principal": {"Federated": provider["OpenIDConnectProviderArn"]},
        "Action": "sts:AssumeRoleWithWebIdentity",
    }
    trust = json.dumps({"Statement": [statement]})
    return iam.create_role(RoleName="jobs", AssumeRolePolicyDocument=trust)["Role"]["Arn"]


def assume_role(connection, role, token):
    """Return the status and the body of the response."""
    form = {
        "Action": "AssumeRoleWithWebIdentity",
        "Version": "2011-06-15",
        "RoleArn": role,
        "RoleSessionName": "job",
        "WebIdentityToken": token,
    }
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    connection.request("POST", "/", urlencode(form), headers)
    response = connection.getresponse()
    return response.status, response.read().decode()


def test_every_process_accepts_tokens_during_an_outage_after_one_has_fetched_the_keys(tmp_path):
    with (
        running_issuer() as issuer,
        S3Server(tmp_path / "data", arguments=["--workers", "3"]) as server,
        ExitStack() as stack,
    ):
        role, token = create_role(server, issuer), issuer.token(None)
        connections = {process_of(one): one for one in (connect(server, stack) for _ in range(24))}
        assert len(connections) == 3
        for connection in connections.values():
            status, body = assume_role(connection, role, token)
            assert status == 200, body
            issuer.status = 503
