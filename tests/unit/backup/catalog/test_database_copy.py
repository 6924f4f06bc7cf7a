"""Copies of replicas that are taken one after the other are of one moment, or are taken again."""

from __future__ import annotations

from objstore.backup.catalog.database_copy import Replica, is_one_moment


def cut(**replicas):
    """Return the copies: what each drive relies on, and what it has."""
    voters = frozenset("abc")
    return {drive: {7: Replica(voters, *cursors)} for drive, cursors in replicas.items()}


def test_what_one_relies_on_must_be_at_a_majority():
    """Else the two others could go on without it, and the first would have applied what never was."""
    assert is_one_moment(cut(a=(5, 5), b=(4, 5), c=(3, 3)))
    assert not is_one_moment(cut(a=(5, 5), b=(4, 4), c=(4, 4)))


def test_an_entry_of_a_deposed_leader_does_not_count():
    """It has the index of the committed entry and other content, and would win an election without the first replica."""
    assert is_one_moment(cut(a=(5, 5, 3, 3), b=(4, 5, 2, 3), c=(4, 4, 2, 2)))
    assert not is_one_moment(cut(a=(5, 5, 3, 3), b=(4, 5, 2, 2), c=(4, 4, 2, 2)))


def test_a_missing_directory_does_not_vote():
    """Two of three can be saved even if one lags, as it does in a stopped store: it cannot be elected without the other."""
    assert is_one_moment(cut(a=(5, 5), b=(4, 6)))
    assert is_one_moment(cut(a=(5, 5), b=(4, 4)))
    assert not is_one_moment(cut(a=(0, 0)))


def test_a_catalogue_without_replicas_is_always_of_one_moment():
    """It is one file."""
    assert is_one_moment({"a": {}})
