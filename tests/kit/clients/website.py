"""A website visitor, and the policy that makes a bucket public."""

from __future__ import annotations

import json
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPMessage
from typing import NamedTuple

from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until

DOMAIN = "web.example.test"


class Page(NamedTuple):
    """The response to a visit."""

    status: int
    headers: HTTPMessage
    body: bytes

    @property
    def redirect(self) -> tuple[int, str | None]:
        return self.status, self.headers["Location"]


def visit(port: int, host: str, path: str = "/", method: str = "GET", **headers: str) -> Page:
    """Send a request to a local port. Underscores in header names stand for hyphens."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(method, path, headers={"Host": host, **named})
        response = connection.getresponse()
        return Page(response.status, response.headers, response.read())


def public_policy(bucket: str, *more: dict[str, object], is_listable: bool = True) -> str:
    """Return a policy that allows anonymous reads, with further statements."""
    arn = f"arn:aws:s3:::{bucket}"
    actions = ["s3:GetObject", *(["s3:ListBucket"] if is_listable else [])]
    resources = [f"{arn}/*", *([arn] if is_listable else [])]
    allow = {"Effect": "Allow", "Principal": "*", "Action": actions, "Resource": resources}
    return json.dumps({"Version": "2012-10-17", "Statement": [allow, *more]})


def check_website(store: MixedCluster) -> None:
    """Every node of a deployment serves a site, and follows a change of its configuration."""
    s3 = store.client(0, attempts=5)
    s3.create_bucket(Bucket="site")
    s3.put_bucket_policy(Bucket="site", Policy=public_policy("site"))
    ports = [int(store.url(node).rpartition(":")[2]) for node in store.nodes]

    def is_served(body: bytes) -> bool:
        return all(visit(port, f"site.{DOMAIN}").body == body for port in ports * 4)

    for name in ("first.html", "second.html"):
        s3.put_object(Bucket="site", Key=name, Body=name.encode())
        s3.put_bucket_website(
            Bucket="site", WebsiteConfiguration={"IndexDocument": {"Suffix": name}}
        )
        wait_until(partial(is_served, name.encode()), "the index document")
