"""Client address and scheme behind a reverse proxy. The proxy connects from 127.0.0.2; 127.0.0.1 is not trusted."""

from __future__ import annotations

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from objstore.testing.server import free_port

PROXY, OTHER = "127.0.0.2", "127.0.0.1"
OFFICE = {"X-Forwarded-For": "192.0.2.7", "X-Forwarded-Proto": "https"}
PLAIN = OFFICE | {"X-Forwarded-Proto": "http"}
ELSEWHERE = OFFICE | {"X-Forwarded-For": "192.0.2.7, 198.51.100.1"}
CHAINED = OFFICE | {"X-Forwarded-For": "198.51.100.1, 192.0.2.7"}
HTTPS_ONLY = {"Bool": {"aws:SecureTransport": "false"}}
OFFICE_ONLY = {"NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}}


@pytest.fixture(scope="module")
def console_port():
    return free_port()


@pytest.fixture(scope="module")
def proxied(console_port):
    arguments = ("--trusted-proxy", PROXY, "--console-address", f"127.0.0.1:{console_port}")
    with S3Server(arguments=arguments) as server:
        yield server


def connect(port, source):
    return closing(HTTPConnection("127.0.0.1", port, timeout=60, source_address=(source, 0)))


def send(connection, client, call, headers):
    return forward(connection, client.signed(call), headers)


def list_users(server, credentials):
    """Return a signed IAM request."""
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    body = b"Action=ListUsers&Version=2010-05-08"
    request = AWSRequest("POST", f"http://127.0.0.1:{server.port}/", form, body)
    SigV4Auth(credentials, "iam", server.region).add_auth(request)
    return RawCall("POST", "/", (), tuple(request.headers.items()), body)


def forward(connection, call, headers):
    """Send a signed call with the headers that a proxy adds; return the status."""
    connection.request(call.method, call.path, call.body or None, dict(call.headers) | headers)
    answer = connection.getresponse()
    answer.read()
    return answer.status


def guarded(server, bucket, condition):
    """Create an object that is denied under a condition; return the call that reads it."""
    s3 = server.client()
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"content")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Condition": condition}
    deny["Resource"] = f"arn:aws:s3:::{bucket}/*"
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [deny]}))
    return RawCall("GET", f"/{bucket}/k")


@pytest.mark.parametrize(
    ("bucket", "condition", "denied"),
    [("scheme", HTTPS_ONLY, PLAIN), ("address", OFFICE_ONLY, ELSEWHERE)],
)
def test_each_request_of_a_connection_has_its_own_client(proxied, bucket, condition, denied):
    """A proxy reuses one connection for many clients."""
    call, client = guarded(proxied, bucket, condition), RawClient.of(proxied)
    with connect(proxied.port, PROXY) as connection:
        for _ in range(3):
            statuses = [
                send(connection, client, call, sent) for sent in [OFFICE] * 4 + [denied, {}]
            ]
            assert statuses == [200] * 4 + [403, 403]
    with connect(proxied.port, OTHER) as connection:
        assert send(connection, client, call, OFFICE) == 403


def test_an_untrusted_peer_does_not_share_the_proxys_trust(proxied):
    """Identical bytes from an untrusted peer are still plain HTTP."""
    s3, client = proxied.client(), RawClient.of(proxied)
    call = guarded(proxied, "shared", HTTPS_ONLY)
    policy = s3.get_bucket_policy(Bucket="shared")["Policy"]
    s3.delete_bucket_policy(Bucket="shared")
    with connect(proxied.port, PROXY) as trusted, connect(proxied.port, OTHER) as untrusted:
        for connection in (trusted, untrusted):
            assert send(connection, client, call, OFFICE) == 200
        s3.put_bucket_policy(Bucket="shared", Policy=policy)
        assert send(untrusted, client, call, OFFICE) == 403
        assert send(trusted, client, call, OFFICE) == 200


@pytest.mark.parametrize(
    ("bucket", "condition"),
    [
        ("internal", {"NotIpAddress": {"aws:SourceIp": "127.0.0.0/8"}}),
        ("blocked", {"IpAddress": {"aws:SourceIp": "192.0.2.7"}}),
    ],
)
def test_the_address_of_a_proxy_gives_no_access(proxied, bucket, condition):
    call, client = guarded(proxied, bucket, condition), RawClient.of(proxied)
    over_tls = guarded(
        proxied, f"{bucket}-tls", condition | {"Bool": {"aws:SecureTransport": "true"}}
    )
    for source, headers in (
        (OTHER, OFFICE),
        (OTHER, {"X-Forwarded-For": OTHER}),
        (OTHER, {"Forwarded": "for=192.0.2.7"}),
        (PROXY, {"X-Real-IP": "192.0.2.7"}),
        (PROXY, {"X-Forwarded-For": "unknown"}),
        (PROXY, {"X-Forwarded-For": f"192.0.2.7, {OTHER}"}),
    ):
        with connect(proxied.port, source) as connection:
            assert [send(connection, client, call, sent) for sent in (headers, {})] == [403, 200]
            assert send(connection, client, over_tls, headers) == 200
    assert "aws:SourceIp is unknown" in proxied.log_path.read_text()


def test_iam_and_the_admin_api_see_the_client_in_every_worker():
    """Workers get the setting from the main process, and pass admin requests back to it."""
    with S3Server(arguments=("--workers", "2", "--trusted-proxy", "127.0.0.2/31")) as server:
        iam = server.client("iam")
        iam.create_user(UserName="ann")
        everything = {"Action": "*", "Resource": "*"}
        denials = [{"Effect": "Deny", "Condition": one} for one in (HTTPS_ONLY, OFFICE_ONLY)]
        statements = [everything | one for one in ({"Effect": "Allow"}, *denials)]
        document = json.dumps({"Statement": statements})
        iam.put_user_policy(UserName="ann", PolicyName="p", PolicyDocument=document)
        key = iam.create_access_key(UserName="ann")["AccessKey"]
        client = RawClient("127.0.0.1", server.port, key["AccessKeyId"], key["SecretAccessKey"])
        calls = (
            client.signed(RawCall("GET", "/")),
            client.signed(RawCall("GET", "/_/api/v1/cluster")),
            list_users(server, Credentials(key["AccessKeyId"], key["SecretAccessKey"])),
        )
        for call in calls * 8:
            with connect(server.port, PROXY) as connection:
                statuses = [
                    forward(connection, call, one) for one in (OFFICE, PLAIN, ELSEWHERE, CHAINED)
                ]
            assert statuses == [200, 403, 403, 403], call


def test_the_console_sees_the_browser(proxied, console_port):
    """Its cookie must not travel over plain HTTP, and the log must name the client that signed in."""
    keys = json.dumps({"access_key": proxied.access_key, "secret_key": proxied.secret_key})

    def sign_in(source, origin):
        page = {"X-Objstore-Console": "1", "Host": "console.example", "Origin": origin}
        with connect(console_port, source) as connection:
            connection.request("POST", "/session", keys, OFFICE | page)
            answer = connection.getresponse()
            return answer.status, answer.headers.get("Set-Cookie", "").endswith("; Secure")

    assert sign_in(OTHER, "https://console.example") == (200, False)
    assert "192.0.2.7" not in proxied.log_path.read_text()
    assert sign_in(PROXY, "http://console.example") == (403, False)
    assert sign_in(PROXY, "https://console.example") == (200, True)
    assert "192.0.2.7" in proxied.log_path.read_text()
