"""The files of deploy/proxies with the real proxies, over TLS. Only addresses, the domain and file paths are replaced.

Node 1 is a real server. Node 2 responds with 503, as a node does that cannot serve. Node 3 is down.
"""

from __future__ import annotations

import gzip
import json
import os
import re
import socket
import ssl
import subprocess
import threading
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.testing import S3Server
from tests.kit.clients.certificates import make_certificates
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until
from tests.needs import ROOT, program, require

pytestmark = pytest.mark.system

S3, CONSOLE = "s3.objstore.test", "console.objstore.test"
ODD_KEYS = (
    *("a/b.txt", "a//b.txt", "a/./b.txt", "a/../b.txt", "/b.txt", "b.txt", "folder/", "//"),
    *("x%2Fy", "x/y", "100%", "q?a=b&c", "hash#1", "semi;colon", "a+b", "a b", "back\\slash"),
    *("é~*'()!$,:=@[]", "tab\tand\nnewline", "_/health/ready", "é" * 512),
)


@dataclass(frozen=True)
class Proxy:
    name: str
    port: int
    server: S3Server
    authority: Path

    def client(self, style="path", **more):
        config = Config(
            s3={"addressing_style": style},
            retries={"total_max_attempts": 1},
            signature_version="s3v4",
        )
        url = f"https://{S3}:{self.port}"
        return self.server.client(
            endpoint_url=url, verify=str(self.authority), config=config, **more
        )

    def connect(self, host=S3, source="127.0.0.1"):
        context = ssl.create_default_context(cafile=self.authority)
        connection = HTTPSConnection(
            host, self.port, context=context, timeout=120, source_address=(source, 0)
        )
        return closing(connection)

    def request(self, method, target, *, host=S3, source="127.0.0.1", headers=None, body=b""):
        """Send exactly these headers, without `Accept-Encoding`. Return the response and its body."""
        with self.connect(host, source) as connection:
            connection.putrequest(method, target, skip_accept_encoding=True)
            for name, value in {"Content-Length": len(body), **(headers or {})}.items():
                connection.putheader(name, value)
            connection.endheaders(body)
            response = connection.getresponse()
            return response, response.read()


class Unready(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(503)

    def log_message(self, *_):
        pass


@contextmanager
def unready_node(*ports):
    with ExitStack() as stack:
        for port in ports:
            server = stack.enter_context(ThreadingHTTPServer(("127.0.0.2", port), Unready))
            threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
            stack.callback(server.shutdown)
        yield


def install(folder, port):
    """Copy the shipped files into `folder`. The proxy gets `port`, and the nodes the two ports above it."""
    ports = {"443": port, "9000": port + 1, "9001": port + 2, "2019": port + 3}
    for file in (ROOT / "deploy/proxies").rglob("*"):
        if file.is_file():
            text = file.read_text().replace("example.com", "objstore.test")
            text = text.replace("10.0.0.", "127.0.0.").replace("0.0.0.0", "127.0.0.1")
            text = re.sub(rf"\b({'|'.join(ports)})\b", lambda found: str(ports[found[0]]), text)
            text = re.sub(r"/etc/(ssl/objstore|traefik)", str(folder), text)
            if os.geteuid() != 0:  # Only root can change the user.
                text = re.sub(r"(user|group) haproxy", "", text)
            (folder / file.name).write_text(text)
    files = make_certificates(folder, names=(S3, f"*.{S3}", CONSOLE))
    (folder / "combined.pem").write_bytes(files.cert.read_bytes() + files.key.read_bytes())
    files.cert.rename(folder / "chain.pem")
    files.key.rename(folder / "key.pem")
    return files.authority


def command(name, folder):
    if name == "nginx":
        require("nginx")
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = "".join(f"{kind}_temp_path {folder}/{kind};" for kind in kinds)
        (folder / "main.conf").write_text(
            f"daemon off; master_process off; pid {folder}/pid; error_log stderr; events {{}}"
            f"http {{ access_log off; gzip on; {paths} include {folder}/nginx.conf; }}"
        )
        return [program(name), "-e", "stderr", "-c", folder / "main.conf"]
    if name == "haproxy":
        require("haproxy")
        return [program(name), "-db", "-f", folder / "haproxy.cfg"]
    if name == "caddy":
        require("caddy")
        return [program(name), "run", "--config", folder / "Caddyfile"]
    require("traefik")
    return [program(name), f"--configFile={folder}/traefik.yml"]


def wait_for_health_checks(proxy, process, log):
    """Wait until a series of requests to both host names reaches only the working node."""
    probes = [(S3, "/_/health/ready")] * 12 + [(CONSOLE, "/")] * 12

    def is_serving():
        assert process.poll() is None, log.read_text()
        with suppress(OSError):
            return all(
                proxy.request("GET", path, host=host)[0].status == 200 for host, path in probes
            )

    wait_until(is_serving, log.read_text)


@pytest.fixture(scope="module")
def node():
    """The real server, and the port for the proxy."""
    resolve = socket.getaddrinfo

    def resolve_test_names(host, *rest, **more):
        return resolve("127.0.0.1" if str(host).endswith(".test") else host, *rest, **more)

    with reserved_ports(4) as port, pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", resolve_test_names)
        arguments = ["--console-address", f"127.0.0.1:{port + 2}", "--domain", S3]
        arguments += ["--trusted-proxy", "127.0.0.1"]
        with S3Server(port=port + 1, arguments=arguments, syncs=False) as server:
            yield server, port


@pytest.fixture(params=["nginx", "haproxy", "caddy", "traefik"])
def proxy(request, node, tmp_path):
    server, port = node
    name, log = request.param, tmp_path / "log"
    running = Proxy(name, port, server, install(tmp_path, port))
    # nginx has no health checks, so it only avoids nodes that are down.
    unready = () if name == "nginx" else (port + 1, port + 2)
    with unready_node(*unready), log.open("w") as output:
        process = subprocess.Popen(
            command(name, tmp_path), env={"HOME": str(tmp_path)}, stdout=output, stderr=output
        )
        try:
            wait_for_health_checks(running, process, log)
            yield running
        finally:
            process.kill()
            process.wait()


def test_s3_and_the_console_work_through_the_proxy(proxy, pattern) -> None:
    bucket = proxy.name
    with closing(proxy.client()) as s3:
        s3.create_bucket(Bucket=bucket)
        check_odd_keys(proxy, s3, bucket)
        check_keys_above_the_root(proxy, s3, bucket)
        check_headers(proxy, s3, bucket)
        check_large_bodies(proxy, s3, bucket, pattern(20_000_000))
        check_client_address(proxy, s3, bucket)
    check_expect(proxy, bucket)
    check_console(proxy, bucket)


def check_odd_keys(proxy, s3, bucket):
    for key in ODD_KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
    listed = [each["Key"] for each in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    assert sorted(listed) == sorted(ODD_KEYS)
    with closing(proxy.client("virtual")) as virtual:
        for key in ODD_KEYS:
            named = {"Bucket": bucket, "Key": key}
            assert virtual.get_object(**named)["Body"].read() == key.encode()
            url = urlsplit(s3.generate_presigned_url("get_object", named))
            assert proxy.request("GET", f"{url.path}?{url.query}")[1] == key.encode()
    for key in ("a//b.txt", "é" * 512):
        s3.copy_object(Bucket=bucket, Key=key[1:], CopySource={"Bucket": bucket, "Key": key})
        assert s3.get_object(Bucket=bucket, Key=key[1:])["Body"].read() == key.encode()
    with pytest.raises(ClientError, match="NoSuchKey"):
        s3.get_object(Bucket=bucket, Key="a///b.txt")


def check_keys_above_the_root(proxy, s3, bucket):
    named = {"Bucket": bucket, "Key": "../../up"}
    if proxy.name == "nginx":  # A documented limit.
        with pytest.raises(ClientError, match="400"):
            s3.put_object(**named, Body=b"up")
    else:
        s3.put_object(**named, Body=b"up")
        assert s3.get_object(**named)["Body"].read() == b"up"


def check_headers(proxy, s3, bucket):
    metadata = {"a_b": "1", "c.d": "2", "long": "x" * 1900}
    s3.put_object(Bucket=bucket, Key="empty", Metadata=metadata)
    found = s3.head_object(Bucket=bucket, Key="empty")["Metadata"]
    if proxy.name in {"caddy", "traefik"}:  # A documented limit: Go capitalizes header names.
        found = {name.lower(): value for name, value in found.items()}
    assert found == metadata

    text = b"<p>text</p>" * 100
    for body, stored, accepted in (
        (gzip.compress(text), {"ContentEncoding": "gzip"}, {}),
        (text, {"ContentType": "text/html"}, {"Accept-Encoding": "gzip"}),
    ):
        etag = s3.put_object(Bucket=bucket, Key="page", Body=body, **stored)["ETag"]
        url = urlsplit(s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "page"}))
        response, received = proxy.request("GET", f"{url.path}?{url.query}", headers=accepted)
        assert (received, response.headers["ETag"]) == (body, etag)


def check_large_bodies(proxy, s3, bucket, body):
    sent = []
    s3.meta.events.register("before-send.s3.PutObject", lambda request, **_: sent.append(request))
    s3.put_object(Bucket=bucket, Key="large", Body=body)
    assert "X-Amz-Trailer" in sent[0].headers
    assert s3.get_object(Bucket=bucket, Key="large")["Body"].read() == body
    part = s3.get_object(Bucket=bucket, Key="large", Range="bytes=9000000-9000009")
    assert part["Body"].read() == body[9_000_000:9_000_010]
    with (
        closing(proxy.client(aws_secret_access_key="wrong-secret")) as wrong,
        pytest.raises(ClientError, match="SignatureDoesNotMatch"),
    ):
        wrong.get_object(Bucket=bucket, Key="large")


def check_client_address(proxy, s3, bucket):
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/*",
        "Condition": {
            "IpAddress": {"aws:SourceIp": "127.0.0.9/32"},
            "Bool": {"aws:SecureTransport": "true"},
        },
    }
    policy = {"Version": "2012-10-17", "Statement": [statement]}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    claims = {"X-Forwarded-For": "127.0.0.9", "X-Forwarded-Proto": "http"}
    for source, status in (("127.0.0.9", 200), ("127.0.0.8", 403)):
        response, _ = proxy.request("GET", f"/{bucket}/b.txt", source=source, headers=claims)
        assert response.status == status


def check_expect(proxy, bucket):
    """An upload without permission is denied before its body is sent."""
    headers = {"Content-Length": "100000000", "Expect": "100-continue"}
    with proxy.connect() as connection:
        connection.request("PUT", f"/{bucket}/denied", headers=headers)
        with connection.getresponse() as response:
            assert response.status == 403
            start, interim = response.peek(), b"HTTP/1.1 100 Continue\r\n\r\n"
            if proxy.name == "caddy" and (start.startswith(interim) or len(start) == len(interim)):
                return  # Caddy can send its own interim response too late, in place of the body, and garble it.
            assert b"AccessDenied" in response.read()


def check_console(proxy, bucket):
    keys = {"access_key": proxy.server.access_key, "secret_key": proxy.server.secret_key}
    headers = {
        "X-Objstore-Console": "1",
        "Origin": f"https://{CONSOLE}:{proxy.port}",
        "Content-Type": "application/json",
    }
    response, body = proxy.request(
        "POST", "/session", host=CONSOLE, headers=headers, body=json.dumps(keys).encode()
    )
    assert response.status == 200, body
    cookie = response.headers["Set-Cookie"]
    assert "secure" in cookie.lower()
    headers["Cookie"] = cookie.partition(";")[0]
    _, body = proxy.request("GET", f"/s3/{bucket}/a//b.txt", host=CONSOLE, headers=headers)
    assert body == b"a//b.txt"
