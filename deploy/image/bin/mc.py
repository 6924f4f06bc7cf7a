#!/usr/lib/objstore/bin/python -I
"""A stand-in for the few `mc` commands that health checks and init scripts run inside the server's container.

This is not the MinIO client. Any other command or option fails with exit code 2.
"""

# ruff: noqa: T201 - a command prints its result

from __future__ import annotations

import argparse
import base64
import hashlib
import json
import os
import re
import ssl
import sys
import tempfile
import time
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from importlib.metadata import version
from pathlib import Path
from typing import NamedTuple, NoReturn
from urllib.parse import quote, unquote, urlsplit
from xml.sax.saxutils import escape, unescape

from objstore.testing.raw_client import RawAnswer, RawCall, RawClient

SUPPORTED = "ready, alias set, config host add, mb, anonymous set and cors set"
TIMEOUT_S = 30.0
RETRY_S = 0.5
READ = (("s3:GetBucketLocation", "s3:ListBucket"), ("s3:GetObject",))
WRITE = (
    ("s3:GetBucketLocation", "s3:ListBucketMultipartUploads"),
    ("s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"),
)
ANONYMOUS = {"download": (READ,), "upload": (WRITE,), "public": (READ, WRITE)}
"""For each access level: the anonymous actions on the bucket and on its objects."""


class CommandError(Exception):
    """A command failed; the text is for the user."""


class Alias(NamedTuple):
    """A server and the keys to sign requests with."""

    url: str
    access_key: str = ""
    secret_key: str = ""

    def send(self, call: RawCall) -> RawAnswer:
        url = urlsplit(self.url)
        if url.scheme not in {"http", "https"} or not url.hostname or url.path.strip("/"):
            raise CommandError(f"{self.url!r} is not a server URL such as http://localhost:9000")
        connection = HTTPConnection(url.netloc, timeout=TIMEOUT_S)
        if url.scheme == "https":
            connection = HTTPSConnection(url.netloc, timeout=TIMEOUT_S, context=tls_context())
        with RawClient(
            url.hostname, connection.port, self.access_key, self.secret_key, _connection=connection
        ) as client:
            try:
                return client.send(client.signed(call) if self.access_key else call)
            except (OSError, HTTPException) as error:
                raise CommandError(f"cannot reach {self.url}: {error}") from error

    def request(self, call: RawCall, *, tolerated: str | None = None) -> None:
        """Send a call; raise `CommandError` unless it succeeds or fails with the `tolerated` error code."""
        response = self.send(call)
        if response.status >= 300 and response.code != tolerated:
            message = re.search(r"<Message>(.*?)</Message>", response.body.decode(errors="replace"))
            detail = f": {unescape(message[1])}" if message else ""
            raise CommandError(f"{response.code or response.status} for {call.path}{detail}")


def tls_context() -> ssl.SSLContext:
    context = ssl.create_default_context()
    if os.environ.get("MC_INSECURE", "").lower() in {"1", "true"}:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def alias_file() -> Path:
    scratch = "/tmp" if os.access("/tmp", os.W_OK) else "/dev/shm"  # noqa: S108 - private to the container
    default = Path(scratch, f".mc-{os.geteuid()}")
    return Path(os.environ.get("MC_CONFIG_DIR") or default, "objstore-aliases.json")


def saved_aliases() -> dict[str, list[str]]:
    try:
        aliases: dict[str, list[str]] = json.loads(alias_file().read_bytes())
    except FileNotFoundError:
        return {}
    return aliases


def find_alias(name: str) -> Alias:
    if variable := os.environ.get(f"MC_HOST_{name}"):
        scheme, _, rest = variable.partition("://")
        keys, _, host = rest.rpartition("@")
        access_key, _, secret_key = keys.partition(":")
        return Alias(f"{scheme}://{host}", unquote(access_key), unquote(secret_key))
    aliases = {"local": ["http://localhost:9000"]} | saved_aliases()
    if name not in aliases:
        raise CommandError(f"unknown alias {name!r}: define it with `mc alias set`")
    return Alias(*aliases[name])


def find_bucket(target: str) -> tuple[Alias, str]:
    name, _, bucket = target.rstrip("/").partition("/")
    if not bucket or "/" in bucket:
        raise CommandError(f"{target!r} is not ALIAS/BUCKET; this stand-in supports no prefixes")
    return find_alias(name), bucket


def put(bucket: str, subresource: str, body: bytes) -> RawCall:
    digest = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
    query = ((subresource, ""),) if subresource else ()
    return RawCall("PUT", f"/{quote(bucket)}", query, (("content-md5", digest),), body)


def ready(options: argparse.Namespace) -> None:
    """Wait until the server is ready, however long that takes."""
    server = Alias(find_alias(options.alias.rstrip("/")).url)
    reported = ""
    while True:
        try:
            server.request(RawCall("GET", "/_/health/ready"))
        except CommandError as error:
            if str(error) != reported:
                reported = str(error)
                print(f"{options.alias} is not ready: {error}", flush=True)
            time.sleep(RETRY_S)
        else:
            print(f"{options.alias} is ready")
            return


def set_alias(options: argparse.Namespace) -> None:
    """Save an alias after checking its keys. Scripts repeat this command to wait for the server."""
    alias = Alias(options.url, options.access_key, options.secret_key)
    alias.request(RawCall("GET", "/"), tolerated="AccessDenied")
    file = alias_file()
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile("w", dir=file.parent, delete=False) as new:
        json.dump(saved_aliases() | {options.alias: list(alias)}, new)
    Path(new.name).replace(file)
    print(f"Added alias {options.alias}")


def make_buckets(options: argparse.Namespace) -> None:
    location = f"<LocationConstraint>{escape(options.region)}</LocationConstraint>"
    body = f"<CreateBucketConfiguration>{location}</CreateBucketConfiguration>".encode()
    versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    for target in options.targets:
        alias, bucket = find_bucket(target)
        create = put(bucket, "", b"" if options.region == "us-east-1" else body)
        if options.with_lock:
            create = create.with_headers(("x-amz-bucket-object-lock-enabled", "true"))
        alias.request(
            create,
            tolerated="BucketAlreadyOwnedByYou" if options.ignore_existing else None,
        )
        if options.with_versioning:
            alias.request(put(bucket, "versioning", versioning))
        print(f"Bucket {target} exists")


def set_anonymous(options: argparse.Namespace) -> None:
    """Replace the bucket policy with one for an anonymous access level."""
    alias, bucket = find_bucket(options.target)
    if options.level in ANONYMOUS:
        statements = [
            {
                "Effect": "Allow",
                "Principal": {"AWS": ["*"]},
                "Action": actions,
                "Resource": [f"arn:aws:s3:::{bucket}{suffix}"],
            }
            for access in ANONYMOUS[options.level]
            for actions, suffix in zip(access, ("", "/*"), strict=True)
        ]
        policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
        alias.request(put(bucket, "policy", policy.encode()))
    else:
        alias.request(RawCall("DELETE", f"/{quote(bucket)}", (("policy", ""),)))
    print(f"Anonymous access to {options.target} is now {options.level}")


def set_cors(options: argparse.Namespace) -> None:
    alias, bucket = find_bucket(options.target)
    rules = sys.stdin.buffer.read() if options.file == "-" else Path(options.file).read_bytes()
    alias.request(put(bucket, "cors", rules))
    print(f"Set the CORS rules of {options.target}")


class Parser(argparse.ArgumentParser):
    """An argument parser whose errors explain that this is only a stand-in."""

    def error(self, message: str) -> NoReturn:
        self.exit(
            2,
            f"mc: {message}\nThis is objstore's stand-in for mc. It supports only {SUPPORTED}.\n"
            "For other commands, run the MinIO client in its own container, or use objstore-node.\n",
        )


def make_parser() -> Parser:
    top = Parser(prog="mc", description=__doc__, allow_abbrev=False)
    about = f"mc stand-in of objstore {version('objstore')}"
    top.add_argument("--version", "-v", action="version", version=about)
    commands = top.add_subparsers(required=True, metavar="COMMAND")

    def command(first: str, *more: str) -> argparse.ArgumentParser:
        parser = commands.add_parser(first, help=" ".join((first, *more)))
        for word in more:
            parser = parser.add_subparsers(required=True).add_parser(word)
        return parser

    parser = command("ready")
    parser.add_argument("alias")
    parser.set_defaults(run=ready)
    for parser in (command("alias", "set"), command("config", "host", "add")):
        for name in ("alias", "url", "access_key", "secret_key"):
            parser.add_argument(name)
        parser.add_argument("--api", type=str.lower, choices=["s3v4"])
        parser.set_defaults(run=set_alias)
    parser = command("mb")
    parser.add_argument("targets", nargs="+")
    parser.add_argument("--ignore-existing", "-p", action="store_true")
    parser.add_argument("--region", default="us-east-1")
    parser.add_argument("--with-lock", "-l", action="store_true")
    parser.add_argument("--with-versioning", action="store_true")
    parser.set_defaults(run=make_buckets)
    parser = command("anonymous", "set")
    parser.add_argument("level", choices=[*ANONYMOUS, "private", "none"])
    parser.add_argument("target")
    parser.set_defaults(run=set_anonymous)
    parser = command("cors", "set")
    parser.add_argument("target")
    parser.add_argument("file")
    parser.set_defaults(run=set_cors)
    return top


def main(arguments: list[str]) -> int:
    if "--insecure" in arguments:
        os.environ["MC_INSECURE"] = "true"
    anywhere = {"--insecure", "--quiet", "-q", "--no-color"}
    options = make_parser().parse_args([word for word in arguments if word not in anywhere])
    try:
        options.run(options)
    except (CommandError, OSError, ValueError) as error:
        print(f"mc: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
