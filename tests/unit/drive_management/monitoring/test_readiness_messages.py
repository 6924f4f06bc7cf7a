"""The readiness endpoint's description of a degraded store."""

from __future__ import annotations

import pytest

from objstore.drive_management.monitoring.readiness_messages import (
    Availability,
    degraded_state,
    unavailable_reason,
)
from objstore.model.objects import Scheme

COPIES, CODED = Scheme(1, 2), Scheme(4, 2)


@pytest.mark.parametrize(
    ("reach", "scheme", "problem", "notice"),
    [
        (Availability(3, 0, 64, 64, 64), COPIES, "", ""),
        (Availability(3, 1, 64, 64, 64), COPIES, "", "1 of 3 directories offline"),
        (
            Availability(3, 2, 64, 64, 0),
            COPIES,
            "writes are unavailable: 2 of 3 directories offline",
            None,
        ),
        (
            Availability(2, 1),
            Scheme(1, 1),
            "",
            "1 of 2 directories offline; objects larger than 9 bytes cannot be written",
        ),
        (
            Availability(3, 0, 64, 64, 64, catalog_drives=1, catalog_offline=1),
            COPIES,
            "",
            "1 of 1 catalog drive offline",
        ),
        (
            Availability(3, 1, 64, 64, 0, catalog_drives=2, catalog_offline=2),
            COPIES,
            "writes are unavailable: 1 of 3 directories offline, and 2 of 2 catalog drives offline",
            None,
        ),
        (Availability(3, 3, 64, 0, 0), COPIES, "no catalog partition is available", None),
        (
            Availability(6, 2, 64, 64, 51),
            CODED,
            "",
            "2 of 6 directories offline; 20% of all keys cannot be written; objects larger than 524288 bytes cannot be written",
        ),
        (
            Availability(6, 4, 64, 50, 12),
            CODED,
            "",
            (
                "4 of 6 directories offline; 21% of all keys cannot be read; 81% of all keys cannot be written; "
                "objects larger than 524288 bytes cannot be written; some objects larger than 9 bytes cannot be read"
            ),
        ),
    ],
)
def test_readiness_message_says_which_requests_fail(reach, scheme, problem, notice):
    """A bare "ready" while most writes fail would mislead the operator."""
    assert unavailable_reason(reach) == problem
    if notice is not None:
        assert degraded_state(reach, scheme, inline_limit_bytes=9) == notice


def test_readiness_message_warns_that_reduced_redundancy_objects_may_be_unreadable():
    """With two of six drives offline, standard objects are readable but reduced ones may not be."""
    reach = Availability(6, 2, 64, 64, 64)
    assert degraded_state(reach, CODED, inline_limit_bytes=9, is_reduced=True) == (
        "2 of 6 directories offline; objects larger than 524288 bytes cannot be written; "
        "some objects larger than 9 bytes cannot be read"
    )


def test_a_full_drive_is_not_reported_as_zero_offline_directories():
    reach = Availability(1, 0, 100, 95, 95, catalog_drives=1, full=1)
    assert degraded_state(reach, Scheme(1, 0), inline_limit_bytes=9).startswith(
        "no drive is offline, but some catalog partitions have no leader, and 1 drive ran out of space; 5%"
    )
