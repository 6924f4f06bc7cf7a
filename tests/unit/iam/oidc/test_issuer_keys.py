"""Where keys of issuers may come from. Nothing here opens a connection."""

import json

import anyio
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from objstore.iam.oidc.issuer_keys import IdpCommunicationError, IssuerKeys
from objstore.model.instant import Instant
from tests.kit.clients.tokens import sign

ISSUER = "https://issuer.example"
KEY = ec.generate_private_key(ec.SECP256R1())
SHOWN = jwt.algorithms.ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "one"}


def found(jwks_uri, *key_hosts):
    """Return whether a token is verified when the issuer has its keys at a place (None: not fetched), and what was asked."""
    asked = []

    async def fetch(url):
        asked.append(url)
        return json.dumps({"jwks_uri": jwks_uri, "keys": [SHOWN]}).encode()

    keys = IssuerKeys(fetch, key_hosts)
    try:
        key = anyio.run(keys.has_signed, ISSUER, sign({}, KEY, "ES256"), Instant(0))
    except IdpCommunicationError:
        key = None
    return key, asked[1:]


@pytest.mark.parametrize(
    ("jwks_uri", "host"),
    [
        (f"{ISSUER}/keys", "other.example"),
        ("https://keys.example/v3/certs", "keys.example"),
        ("https://Keys.example:443/", "keys.example"),
        ("https://10.0.0.5:6443/openid/v1/jwks", "10.0.0.5:6443"),
    ],
)
def test_keys_may_be_where_the_settings_say(jwks_uri, host):
    """Google and clusters of Kubernetes keep them beside the issuer."""
    key, asked = found(jwks_uri, host)
    assert key
    assert asked == [jwks_uri]


@pytest.mark.parametrize(
    ("jwks_uri", "host"),
    [
        ("https://keys.example/", "issuer.example"),
        ("https://keys.example:8443/", "keys.example"),
        ("https://keys.example.evil.example/", "keys.example"),
        ("https://user@keys.example/", "keys.example"),
        ("http://keys.example/", "keys.example"),
        ("file:///etc/keys.example", ""),
        ("https://[::1", "keys.example"),
    ],
)
def test_an_issuer_sends_the_server_nowhere_else(jwks_uri, host):
    """A document of somebody else must not choose which addresses the server asks, nor whether anybody can change the answer."""
    assert found(jwks_uri, host) == (None, [])
