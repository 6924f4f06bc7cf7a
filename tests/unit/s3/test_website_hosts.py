"""Classification of website hosts, and validation of the website domains."""

from __future__ import annotations

import pytest

from objstore.config.settings import ListenSettings, Settings
from objstore.config.validation import website_problems
from objstore.s3.routing.hosts import HostNames
from objstore.s3.website import website_bucket

S3_NAMES = HostNames(domains=("s3.example.com",), own=("localhost",))


@pytest.mark.parametrize(
    ("host", "bucket", "with_wildcard"),
    [
        ("docs.example.com:9000", "docs", "docs"),
        ("example.com", "example.com", "example.com"),
        ("a.b.web.localhost", "a.b", "a.b"),
        ("notexample.com", None, "notexample.com"),
        *(
            (host, None, None)
            for host in ("s3.example.com", "docs.s3.example.com", "docs.localhost")
        ),
        *((host, None, None) for host in ("", "objstore:9000", "10.0.0.1:9000", "[::1]:9000")),
    ],
)
def test_the_longest_known_name_decides(host, bucket, with_wildcard):
    domains = ("example.com", "web.localhost")
    assert website_bucket(host, domains, S3_NAMES) == bucket
    assert website_bucket(host, (*domains, "*"), S3_NAMES) == with_wildcard


def problems(domain):
    listen = ListenSettings(
        website_domains=(domain,),
        domains=("s3.test",),
        public_url="https://public.test",
        console_address="console.test:9001",
    )
    return list(website_problems(Settings(listen=listen)))


def test_a_website_domain_is_a_name_of_its_own():
    for domain in ("*", "web.localhost", "web.s3.test"):
        assert not problems(domain)
    for domain in ("localhost", "s3.test", "public.test", "console.test"):
        assert "S3 API or the console" in problems(domain)[0]
    for domain in ("", "Web.test", "http://web.test", "web.test:80", "*.web.test", "10.0.0.1"):
        assert "not a domain name" in problems(domain)[0]
