"""The scheme follows the failure domains."""

from __future__ import annotations

import pytest

from objstore.model.errors import InvariantError
from objstore.model.objects import Scheme
from objstore.replication.scheme import (
    scheme_for,
    scheme_for_nodes,
    scheme_of_reduced,
    scheme_of_small,
)


@pytest.mark.parametrize(
    ("domains", "scheme"),
    [
        (1, Scheme(1, 0)),
        (2, Scheme(1, 1)),
        (3, Scheme(1, 2)),
        (4, Scheme(2, 2)),
        (5, Scheme(3, 2)),
        (6, Scheme(4, 2)),
        (10, Scheme(4, 2)),
        (11, Scheme(8, 3)),
        (100, Scheme(8, 3)),
    ],
)
def test_scheme_fits_the_domains(domains, scheme):
    """No scheme needs more domains than there are: two shards in one would be lost together."""
    assert scheme_for(domains) == scheme
    assert scheme.width <= domains


@pytest.mark.parametrize(
    ("directories", "scheme"),
    [
        (1, Scheme(1, 0)),
        (2, Scheme(1, 1)),
        (3, Scheme(2, 1)),
        (4, Scheme(3, 1)),
        (5, Scheme(4, 1)),
        (6, Scheme(5, 1)),
        (10, Scheme(5, 1)),
        (11, Scheme(10, 1)),
    ],
)
def test_the_reduced_scheme_is_as_wide_and_has_one_parity(directories, scheme):
    """Fewer bytes for one loss cannot be had; and a ring that has room for others has room for these."""
    usual = scheme_for(directories)
    assert scheme_of_reduced(usual) == scheme
    assert scheme.width == usual.width
    assert scheme_of_small(scheme) == Scheme(1, min(1, usual.m))


def test_a_fourth_and_fifth_node_change_no_reduced_scheme():
    """Else all such data had to be written anew when one comes or goes."""
    assert {scheme_of_reduced(scheme_for_nodes(count)) for count in (3, 4, 5)} == {Scheme(2, 1)}


def test_no_drive_no_scheme():
    """A store without a drive is a mistake of the caller's."""
    with pytest.raises(InvariantError):
        scheme_for(0)
