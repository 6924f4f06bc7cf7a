"""Tests change failure detection only through the set in `objstore.runtime.timeouts`, and cannot switch it off."""

from __future__ import annotations

import re

import pytest

from objstore.runtime.timeouts import Timeouts
from tests.kit.machines.tuning import with_timeouts

_WORDS = "STALL|STALLED|HUNG|SUSPECT|SILENT|BEAT|LEASE|PROBE|TAKEOVER|FAILOVER|DEMOTE|HEDGE|GRACE|SLOW|TIMEOUT"
_CONSTANT = re.compile(rf'\b(\w++)(?:\.|,\s+")((?:\w*_)?(?:{_WORDS})_(?:\w+_)?M?S(?:_MAX)?)"')
_WHOLE_SET = re.compile(r'timeouts(\.current"|,\s+"current"|\.current = )')
NOT_FAILURE_DETECTION = {
    "etcd_process.STOP_TIMEOUT_S": "the wait between SIGTERM and SIGKILL",
    "live_trace.LEASE_S": "how long requests are recorded after the last poll",
    "minio_metrics._TIMEOUT_S": "the deadline of one scrape",
    "rebalance._STALLED_S": "the pacing of a job",
    "targets._PROBE_S": "the deadline of one admin request",
}


def test_no_test_patches_a_failure_detection_constant(sources) -> None:
    """Make it a field of `Timeouts`. Use the fixture `set_timeouts`, or `with_timeouts` for a server process."""
    tests = [one for one in sources if one.path.startswith("tests/") and "/tidy/" not in one.path]
    patched = {".".join(found) for one in tests for found in _CONSTANT.findall(one.text)}
    assert patched == NOT_FAILURE_DETECTION.keys()


def test_only_the_kit_replaces_the_set(sources) -> None:
    assert [one.path for one in sources if _WHOLE_SET.search(one.text)] == [
        "tests/kit/machines/tuning.py"
    ]


def test_the_product_reads_every_timeout_from_the_current_set(sources) -> None:
    text = "".join(one.text for one in sources if one.path.startswith("objstore/"))
    assert set(re.findall(r"timeouts\.current\.(\w+)", text)) == set(Timeouts._fields)


def test_a_test_cannot_switch_stall_detection_off() -> None:
    with pytest.raises(ValueError, match="stall_s may be at most 20"):
        with_timeouts(stall_s=600.0)
