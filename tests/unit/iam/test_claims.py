"""Claims as condition keys: names, values and size."""

import random
from contextlib import suppress

import pytest

from objstore.iam.claims import Claims, read_claims, read_tags
from objstore.iam.errors import PackedPolicyTooLarge

TAGS = "https://aws.amazon.com/tags"
NAMES = ("sub", "SUB", "aud", "Aud", "oaud", "a", "A", "b", "a/b", "", "80:sub", "k", "\u212a")
NAMES += (TAGS, "principal_tags", "transitive_tag_keys", f"{TAGS}/principal_tags/a")


def test_values_are_written_as_conditions_read_them():
    """Numeric operators take no exponent, and Bool takes lower case."""
    token = {
        "n": [1, 2.0, 1e20, 0.5],
        "Yes": True,
        "none": None,
        "empty": [],
        "l": [{"x": "a"}, {"x": "b"}],
    }
    assert read_claims(token, "store").values == {
        "n": ("1", "2", "100000000000000000000", "0.5"),
        "yes": ("true",),
        "l/x": ("a", "b"),
        "aud": ("store",),
    }


def test_no_claim_replaces_another():
    """Users can name custom claims at some issuers."""
    token = {
        "Sub": "root",
        "sub": "ann",
        "aud": "x",
        "oaud": "y",
        "AZP": "z",
        "8443/realm:sub": "root",
    }
    token |= {"a": {"b": "1"}, "a/b": "2", "ref": "1", "REF": "2", "app_id": "own"}
    expected = {"sub": ("ann",), "aud": ("store",), "oaud": ("x",), "app_id": ("own",)}
    assert read_claims(token, "store") == Claims(expected, ("a/b", "ref"))


def test_claims_that_cannot_be_named_in_a_session_are_refused():
    """Dropping them would turn off a Deny."""
    chance = random.Random(1)
    token = {chance.randbytes(8).hex(): "x" for _ in range(400)}
    with pytest.raises(PackedPolicyTooLarge, match="401 claims"):
        read_claims(token, "store").packed()


def random_value(chance, depth):
    kind = chance.randrange(6 if depth else 4)
    if kind == 4:
        return [random_value(chance, depth - 1) for _ in range(chance.randrange(4))]
    if kind == 5:
        return {name: random_value(chance, depth - 1) for name in chance.sample(NAMES, 4)}
    scalar = chance.choice([None, True, -1, 1e300, 10**30, "", "é"])
    return chance.randbytes(chance.choice([1, 20, 600])).hex() if kind < 2 else scalar


def test_random_claims_are_kept_or_listed_as_unknown():
    """Whatever the shape of a token, a session never takes a claim for absent, and `sub` and `aud` stay true."""
    chance = random.Random(7)
    for _ in range(500):
        token = {name: random_value(chance, 3) for name in chance.sample(NAMES, 8)} | {"sub": "ann"}
        claims = read_claims(token, "store")
        with suppress(ValueError):
            assert all(isinstance(value, str) for _, value in read_tags(token).tags)
        kept = Claims.unpacked(claims.packed())
        assert (kept.values["sub"], kept.values["aud"]) == (("ann",), ("store",))
        for name in (*claims.values, *claims.unknown):
            if name in kept.values:
                assert kept.values[name] == claims.values[name]
            else:
                assert any(f"{name}/".startswith(f"{unknown}/") for unknown in kept.unknown)
