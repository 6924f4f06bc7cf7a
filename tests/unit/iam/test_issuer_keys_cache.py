"""Key rotation, outages and algorithms, with an issuer in memory."""

import json

import anyio
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from objstore.iam.oidc.issuer_keys import IdpCommunicationError, IssuerKeys
from objstore.model.instant import Instant
from tests.kit.clients.tokens import sign

URL = "https://issuer.example"
OLD, NEW = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
MINUTE_S, DAY_S = 60, 86_400


def jwk(key, algorithm="ES256", **members):
    return jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key(), as_dict=True) | members


class Issuer:
    """Publishes keys; `answer` replaces its key set, and `gate` holds its answers back."""

    def __init__(self, *published):
        self.published, self.answer, self.gate = list(published), None, None
        self.keys = IssuerKeys(self.fetch)

    async def fetch(self, url):
        if self.gate is not None:
            await self.gate.wait()
        if not url.endswith("/keys"):
            return json.dumps({"jwks_uri": f"{URL}/keys"}).encode()
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer or json.dumps({"keys": self.published}).encode()

    async def signed(self, key, at_s, algorithm="ES256", **header):
        """Return whether a token is accepted; None where the issuer is needed and unavailable."""
        token = sign({}, key, algorithm, header)
        try:
            return await self.keys.has_signed(URL, token, Instant(at_s * 1000))
        except IdpCommunicationError:
            return None


@pytest.mark.parametrize(
    "answer", [TimeoutError(), b"<html>", b"{}", b'{"keys":' + b"[" * 50_000], ids=range(4)
)
def test_cached_keys_last_through_an_outage_of_a_day(answer):
    """Jobs must not fail while an issuer restarts, and an issuer that is gone must not be trusted forever."""

    async def story():
        issuer = Issuer(jwk(OLD))
        assert await issuer.signed(OLD, 0)
        issuer.answer = answer
        for at_s in (11, 10 * MINUTE_S, DAY_S - 1):
            assert await issuer.signed(NEW, at_s) is None
            assert await issuer.signed(OLD, at_s)
        assert await issuer.signed(OLD, DAY_S) is None
        issuer.answer = None
        assert await issuer.signed(OLD, DAY_S + 10)

    anyio.run(story)


@pytest.mark.parametrize("left", [[], [jwk(NEW)]])
def test_a_withdrawn_key_ends_within_five_minutes(left):
    """It may have leaked. A later outage must not bring it back."""

    async def story():
        issuer = Issuer(jwk(OLD))
        assert await issuer.signed(OLD, 0)
        issuer.published = left
        assert await issuer.signed(OLD, 5 * MINUTE_S) is False
        issuer.answer = TimeoutError()
        assert await issuer.signed(OLD, 6 * MINUTE_S) is None

    anyio.run(story)


@pytest.mark.parametrize("name", [{}, {"kid": "same"}])
def test_a_new_key_is_found_without_a_new_key_id(name):
    """Some issuers name no keys, or reuse the name after a restart."""

    async def story():
        issuer = Issuer(jwk(OLD, **name))
        assert await issuer.signed(OLD, 0, **name)
        issuer.published.append(jwk(NEW, **name))
        assert await issuer.signed(NEW, 10, **name)

    anyio.run(story)


def test_a_copy_of_the_cache_does_not_extend_the_life_of_a_key():
    """A worker copies the cache of its main process, with the times of that process's fetches."""

    async def story():
        main, worker = Issuer(jwk(OLD)), Issuer()
        worker.keys.source = main.keys.refresh
        assert await main.signed(OLD, 0)
        main.published = [jwk(NEW)]
        assert await worker.signed(OLD, 9)
        assert await worker.signed(OLD, 5 * MINUTE_S) is False
        main.answer = TimeoutError()
        assert await worker.signed(NEW, 5 * MINUTE_S + DAY_S - 1)
        assert await worker.signed(NEW, 5 * MINUTE_S + DAY_S) is None

    anyio.run(story)


def test_a_hanging_issuer_does_not_delay_cached_keys():
    """Otherwise one forged token would stall every job for the length of the timeout."""

    async def story():
        issuer = Issuer(jwk(OLD))
        assert await issuer.signed(OLD, 0)
        issuer.gate = anyio.Event()
        async with anyio.create_task_group() as group:
            group.start_soon(issuer.signed, NEW, 20)
            await anyio.wait_all_tasks_blocked()
            with anyio.fail_after(30):
                assert await issuer.signed(OLD, 20)
            issuer.gate.set()

    anyio.run(story)


@pytest.mark.filterwarnings("ignore::jwt.warnings.InsecureKeyLengthWarning")
def test_a_short_rsa_key_verifies_nothing():
    key = rsa.generate_private_key(65537, 1024)
    assert anyio.run(Issuer(jwk(key, "RS256")).signed, key, 0, "RS256") is False


def test_a_key_verifies_the_algorithms_of_its_type():
    """`alg` is optional in a JWK, and binding where it is given. Unusable keys beside it do no harm."""
    key = rsa.generate_private_key(65537, 2048)
    edwards, larger = ed25519.Ed25519PrivateKey.generate(), ec.generate_private_key(ec.SECP384R1())

    async def story():
        unusable = (1, {}, {"kty": "RSA", "n": 1, "e": []}, {"kty": "oct", "k": "c3Nz" * 16})
        issuer = Issuer(*unusable, jwk(key, "RS256"), jwk(edwards, "EdDSA"), jwk(larger, "ES384"))
        for algorithm in ("RS256", "RS512", "PS256"):
            assert await issuer.signed(key, 0, algorithm)
        assert await issuer.signed(edwards, 0, "EdDSA")
        assert await issuer.signed(larger, 0, "ES384")
        assert await issuer.signed("s" * 48, 0, "HS256") is False
        for limit in ({"alg": "RS256"}, {"use": "enc"}, {"key_ops": ["encrypt"]}, {"kid": "b"}):
            issuer = Issuer(jwk(key, "RS256", kid="a") | limit)
            assert await issuer.signed(key, 0, "PS256", kid="a") is False

    anyio.run(story)
