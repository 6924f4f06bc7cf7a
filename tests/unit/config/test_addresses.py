"""Addresses as people write them."""

from __future__ import annotations

import pytest

from objstore.config.addresses import Address, host_names, parse_address
from objstore.config.settings import ListenSettings


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("127.0.0.1:9000", Address("127.0.0.1", 9000)),
        ("[::1]:0", Address("::1", 0)),
        (":80", Address("", 80)),
        ("store.example.com:443", Address("store.example.com", 443)),
    ],
)
def test_good_forms_are_read_and_written_back(text, address) -> None:
    """The banner shows what was asked for."""
    assert parse_address(text) == address
    assert str(address) == text


@pytest.mark.parametrize(
    "text",
    ["", "9000", "h:", "h:x", "h:65536", "h:-1", "http://h:9000", "h:9000:9001", "h/:9000"],
)
def test_bad_forms_are_refused(text) -> None:
    """A half-read address would listen somewhere nobody meant."""
    with pytest.raises(ValueError, match="HOST:PORT"):
        parse_address(text)


def test_an_ipv6_address_needs_brackets() -> None:
    """Nobody else is told of brackets: a URL and a mapping of ports have colons, too."""
    with pytest.raises(ValueError, match="brackets"):
        parse_address("::1:80")


def test_loopback_is_recognised() -> None:
    """Development mode with its public keys depends on it."""
    assert all(
        Address(host, 1).is_loopback for host in ("127.0.0.1", "::1", "localhost", "127.9.9.9")
    )
    assert not any(Address(host, 1).is_loopback for host in ("", "0.0.0.0", "::", "10.0.0.1", "h"))


def names(machine: str = "nas", **listen: str) -> tuple[str, ...]:
    return host_names(ListenSettings(**listen), machine=machine).own


def test_the_names_that_are_certain_are_known_without_a_setting() -> None:
    """SDKs put the bucket before them, and a fresh server must understand that."""
    assert names() == ("localhost", "nas", "nas.local")
    assert names("Mac.local") == ("localhost", "mac", "mac.local")
    assert names(address="Store.lan:9000")[:2] == ("localhost", "store.lan")
    assert names(public_url="https://S3.example.com:9000")[:2] == ("localhost", "s3.example.com")


def test_what_may_be_the_name_of_a_domain_is_no_name_of_the_server() -> None:
    """On the machine `example.com`, `files.example.com` is as likely a proxy before this server as a bucket."""
    assert names("example.com") == ("localhost",)


@pytest.mark.parametrize("host", ["127.0.0.1", "", "0.0.0.0", "[::1]", "[fe80::1%eth0]"])
def test_numbers_are_no_names(host: str) -> None:
    """Nothing stands below an address."""
    assert names(address=f"{host}:9000", public_url=f"http://{host or '::1'}") == names()


def test_domains_of_the_operator_are_kept_apart() -> None:
    """They alone are taken at their word, whatever stands before them."""
    found = host_names(ListenSettings(domains=("a.localhost",)), machine="nas")
    assert (found.domains, "a.localhost" in found.own) == (("a.localhost",), False)
