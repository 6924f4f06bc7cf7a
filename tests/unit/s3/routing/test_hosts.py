"""Hosts as clients send them: which of them name a bucket."""

from __future__ import annotations

import pytest

from objstore.s3.routing.hosts import HostNames, read_host

NAMES = HostNames(
    domains=("example.com", "s3.example.com", "a.localhost"), own=("localhost", "nas", "nas.local")
)


@pytest.mark.parametrize(
    ("host", "bucket"),
    [
        ("photos.example.com", "photos"),
        ("photos.example.com:9000", "photos"),
        ("Photos.Example.COM", "photos"),
        ("photos.example.com.", "photos"),
        ("a.b.c.example.com", "a.b.c"),
        ("photos.s3.example.com", "photos"),
        ("x_y.example.com", "x_y"),
        ("photos.localhost:9000", "photos"),
        ("PHOTOS.LocalHost.:9000", "photos"),
        ("photos.of.2024.localhost", "photos.of.2024"),
        ("photos.nas:9000", "photos"),
        ("photos.nas.local", "photos"),
        ("photos.a.localhost", "photos"),
    ],
)
def test_a_host_below_a_name_of_the_server_names_the_bucket(host: str, bucket: str) -> None:
    """The longest name counts; case, port and a last dot do not (s3 rule 1.1.2)."""
    assert read_host(host, NAMES) == (bucket, False)


@pytest.mark.parametrize(
    "host",
    [
        "",
        "example.com",
        "s3.example.com:443",
        "localhost:9000",
        "a.localhost",
        "nas",
        "objstore:9000",
        "127.0.0.1:9000",
        "[::1]:9000",
        "[::ffff:127.0.0.1]:9000",
        ".example.com",
    ],
)
def test_the_servers_own_names_and_addresses_are_path_style(host: str) -> None:
    """They hold no bucket, and neither does a name without a dot."""
    assert read_host(host, NAMES) == (None, False)


@pytest.mark.parametrize(
    "host",
    [
        "minio.storage.svc.cluster.local:9000",
        "store.other.org",
        "notexample.com",
        "example.com.evil.org",
        "s3.localhost",
        "s3.nas",
    ],
)
def test_other_names_are_path_style_and_may_be_something_else(host: str) -> None:
    """A proxy's name and a bucket below an unknown name look alike. `s3` is too short for a bucket: people call proxies so."""
    assert read_host(host, NAMES) == (None, True)


def test_an_address_is_never_a_bucket_below_a_domain() -> None:
    """An operator may have made `0.0.1` a base domain; 127.0.0.1 is an address all the same."""
    assert read_host("127.0.0.1", HostNames(("0.0.1",))) == (None, False)
