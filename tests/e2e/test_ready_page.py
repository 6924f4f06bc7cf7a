"""`/_/health/ready` while directories go away under a running server: it says what is so."""

from __future__ import annotations

import json

import pytest

from tests.kit.machines.layouts import QUICK
from tests.kit.machines.places import folders
from tests.kit.machines.warm_server import WarmServer
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until


def page_of(server, is_wanted):
    """Return the page once it is as wanted: directories are looked at again and again."""

    def read():
        status, text = server.get("/_/health/ready")
        page = json.loads(text)
        return status, (page.get("problems") or page.get("notices") or {}).get("directories", "")

    return wait_until(read, server.log_tail, accept=lambda page: is_wanted(*page))


def test_it_tells_what_fails_while_directories_are_away():
    """Most of six were away, most writes failed, and the page said `ready` and nothing else."""
    with quick_directory() as base, folders(base, 6) as places:
        places.reset()
        with WarmServer(places.paths, buckets=["ready"], tuned=QUICK) as server:
            assert server.get("/_/health/ready") == (200, b'{"status": "ready"}\n')
            for number, away in ((1, 1), (2, 2), (3, 3)):
                places.unmount(number)
                wanted = f"{away} of 6 directories offline"
                # Any two drives may fail, and large objects are then stored as copies.
                status, told = page_of(
                    server,
                    lambda _, told, wanted=wanted, fails=away > 2: (
                        wanted in told and ("keys cannot be written" in told) == fails
                    ),
                )
                assert (status, "bytes cannot be written" in told) == (200, False), told
            for number in (0, 4, 5):
                places.unmount(number)
            status, told = page_of(server, lambda status, _: status == 503)
            assert status == 503, told


@pytest.mark.parametrize(("number", "status"), [(0, 503), (1, 200)])
def test_of_two_directories_one_is_needed_for_everything(number, status):
    """The second one holds copies: without it small objects are stored, and larger ones are not."""
    with quick_directory() as base, folders(base, 2) as places:
        places.reset()
        with WarmServer(places.paths, buckets=["ready"], tuned=QUICK) as server:
            places.unmount(number)
            assert page_of(server, lambda _, told: told)[0] == status
            places.mount(number)
            assert page_of(server, lambda _, told: not told) == (200, "")
