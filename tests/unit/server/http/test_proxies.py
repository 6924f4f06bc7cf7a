"""Forwarding headers and the list of trusted proxies."""

import pytest

from objstore.config.sources import load_settings
from objstore.config.validation import check
from objstore.server.http.proxies import TrustedProxies

PROXIES = TrustedProxies(["10.0.0.0/8", "fd00::1", "::ffff:172.16.0.0/108"])


def applied(name, *values):
    """Return the scope of a TLS 1.3 request from a trusted proxy that carries one header, possibly repeated."""
    scope = {"client": ("10.0.0.1", 4711), "scheme": "https", "tls_version": "1.3"}
    scope["headers"] = [(name.encode(), value.encode()) for value in values]
    PROXIES.apply(scope)
    return scope["client"][0], scope["scheme"], scope["tls_version"]


@pytest.mark.parametrize(
    ("values", "client"),
    [
        (["192.0.2.7"], "192.0.2.7"),
        (["198.51.100.1, 192.0.2.7,10.1.1.1 ,\t172.16.0.9"], "192.0.2.7"),
        (["198.51.100.1", "192.0.2.7", "fd00::1"], "192.0.2.7"),
        (["garbage, 192.0.2.7:50123"], "192.0.2.7"),
        (["::ffff:192.0.2.7, ::FFFF:10.0.0.3"], "192.0.2.7"),
        (["[2001:DB8:0::1]:443"], "2001:db8::1"),
        (["fe80::1%eth0"], "fe80::1"),
        (["10.0.0.7, 10.0.0.8"], "10.0.0.7"),
        *((["192.0.2.7, " + bad], "") for bad in ("unknown", "", "1.2.3", "010.0.0.1", "١.1.1.1")),  # noqa: RUF001 - a digit that is not ASCII
        (["192.0.2.7, unix:, 10.0.0.2"], ""),
    ],
)
def test_the_client_is_the_rightmost_untrusted_hop(values, client):
    """Entries further left are the client's own, and an unreadable one must not turn into a trusted address."""
    assert applied("x-forwarded-for", *values) == (client, "https", "")


@pytest.mark.parametrize(
    ("values", "scheme"),
    [
        (["HTTPS "], "https"),
        (["http, https"], "https"),
        (["https, http"], "http"),
        (["https", "http"], "http"),
        (["on"], "http"),
        ([""], "http"),
    ],
)
def test_the_last_scheme_counts(values, scheme):
    """A proxy that appends its value leaves a forged one in front of it."""
    assert applied("x-forwarded-proto", *values) == ("10.0.0.1", scheme, "")


@pytest.mark.parametrize("name", ["forwarded", "x-real-ip", "x_forwarded_for"])
def test_other_headers_change_nothing(name):
    """Proxies pass them through from clients."""
    assert applied(name, "for=192.0.2.7;proto=http", "192.0.2.7") == ("10.0.0.1", "https", "1.3")


def test_only_listed_peers_are_trusted():
    """Anyone else could claim an address and HTTPS; by default that is everyone."""
    peers = ["10.9.9.9", "::ffff:10.9.9.9", "fd00::1", "172.16.3.4", "11.0.0.1", "fd00::2"]
    assert [peer for peer in peers if PROXIES.trusts((peer, 1))] == peers[:4]
    assert not PROXIES.trusts(None)
    assert not TrustedProxies([]).trusts(("127.0.0.1", 1))


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ("proxy.example", "not an IP address or a CIDR range"),
        ("10.0.0.1:80", "not an IP address or a CIDR range"),
        ("10.0.0.0/33", "not an IP address or a CIDR range"),
        ("*", "not an IP address or a CIDR range"),
        ("10.1.2.3/8", "write 10.1.2.3 for the address or 10.0.0.0/8 for the range"),
    ],
)
def test_a_bad_entry_is_named_at_startup(value, words):
    """A guess would trust too many hosts or none."""
    environ = {"OBJSTORE_TRUSTED_PROXIES": f"::1, {value}", "OBJSTORE_DEV": "true"}
    (problem,) = check(load_settings(flags={}, environ=environ))
    assert problem.startswith(f"trusted_proxies: {value!r}")
    assert words in problem
