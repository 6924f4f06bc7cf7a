"""The etcd of a cluster as people write it, and what they are told when they mistype it."""

from __future__ import annotations

import pytest

from objstore.config.control_address import EtcdTls, parse_control


def test_an_etcd_is_named_with_all_that_it_takes(tmp_path):
    """Addresses, keys beside those of others, a user, certificates: whoever runs an etcd has some of these."""
    assert parse_control("own") is None
    plain = parse_control("etcd://10.0.0.1:2379,10.0.0.2:2379")
    assert plain.endpoints == ("http://10.0.0.1:2379", "http://10.0.0.2:2379")
    assert (plain.key_prefix, plain.user, plain.tls) == ("objstore/", "", None)
    ca = tmp_path / "ca.pem"
    ca.touch()
    full = parse_control(
        f"etcd://me:a%40b@etcd.example.org/?prefix=one/&ca={ca}&cert={ca}&key={ca}"
    )
    assert full.endpoints == ("https://etcd.example.org",)
    assert (full.key_prefix, full.user, full.password) == ("one/", "me", "a@b")
    assert full.tls == EtcdTls(ca, ca, ca)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("http://10.0.0.1:2379", "neither `own` nor a URL such as etcd://"),
        ("etcd://", "neither"),
        ("etcd://h1:2379/?perfix=a", "'perfix' is not an etcd option"),
        ("etcd://h1:2379/?prefix=", "not empty"),
        ("etcd://h1:2379/?ca=/none.pem", "no file /none.pem"),
        ("etcd://h1:2379/?cert=a", "`ca`, `cert` and `key`"),
        ("etcd://h1:port", "[Pp]ort"),
    ],
)
def test_a_mistake_is_told(text, reason):
    """Keys written under a wrong prefix would be a second cluster in the same etcd."""
    with pytest.raises(ValueError, match=reason):
        parse_control(text)
