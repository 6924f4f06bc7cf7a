"""The cluster secret as a text: what it says for ever, and what happens to it on its way to another machine."""

from __future__ import annotations

import pytest

from objstore.cluster.peers.secret import ClusterSecret, new_secret, read_secrets

OF_TODAY = (
    "objstore-cluster-000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f630dcd29"
)
VALUE = bytes(range(32))
OTHER = new_secret(bytes(32)).text


def test_a_file_of_today_means_the_same_for_ever() -> None:
    """A node of the next version must still find the others with the file that is there."""
    assert read_secrets(f"{OF_TODAY}\n") == (ClusterSecret(VALUE),)
    assert new_secret(VALUE).text == OF_TODAY


@pytest.mark.parametrize(
    "text",
    [
        OF_TODAY.upper(),
        f"\r\n  {OF_TODAY} \t\r\n\r\n",
        f"# of the cluster in the cellar\n{OF_TODAY}",
        f"{OF_TODAY}\n{OF_TODAY}\n",
    ],
)
def test_what_editors_and_copies_add_means_nothing(text) -> None:
    """A machine must not stay out of the cluster for a blank that nobody sees."""
    assert read_secrets(text) == (ClusterSecret(VALUE),)


def test_a_new_secret_stands_beside_the_old_one() -> None:
    """A secret can only be changed without an outage where nodes know both for a while."""
    assert [secret.value for secret in read_secrets(f"{OF_TODAY}\n{OTHER}\n")] == [VALUE, bytes(32)]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "contains no cluster secret"),
        ("# nothing\n\n", "contains no cluster secret"),
        (f"\n{OF_TODAY[:-9]}", "line 2 has 63 of the 72 digits"),
        (OF_TODAY.replace("0c0d", "0d0c"), "line 1 has a cluster secret with an invalid checksum"),
        ("hunter2", "line 1 is not a cluster secret"),
        (OF_TODAY.removeprefix("objstore-cluster-"), "line 1 is not a cluster secret"),
        (OF_TODAY.replace("0a", "\u0660a"), "line 1 is not a cluster secret"),
        ("\n".join(new_secret(bytes([n]) * 32).text for n in range(5)), "contains 5 secrets"),
    ],
)
def test_a_damaged_secret_is_told_and_not_shown(text, why) -> None:
    """With a wrong digit a node would only say that the others refuse it; logs must not learn the rest of them."""
    with pytest.raises(ValueError, match=why) as refused:
        read_secrets(text)
    assert "0001020304" not in str(refused.value)


def test_no_repr_shows_a_secret() -> None:
    """Tracebacks and logs go to many places."""
    assert "\\x01" not in repr(new_secret(VALUE))
    with pytest.raises(ValueError, match="32 bytes"):
        new_secret(b"short")
