"""The progress of healing and its losses in `cluster status`."""

from __future__ import annotations

from objstore.cli.cluster.status import ClusterStatus
from objstore.health.diagnosis import Problem
from objstore.health.report import conclude
from objstore.jobs.heal_progress import HealingStatus, HealProgress


def test_status_shows_rebuild_progress_time_left_and_the_number_of_unrecoverable_objects():
    rebuild = HealProgress(percent=41, extents=90, extents_left=53, bytes_left=2**30, left_s=250)
    rebalance = HealProgress(is_counting=True, extents=7)
    healing = HealingStatus(rebuild=rebuild, rebalance=rebalance, unrecoverable=2)
    assert set(conclude(ClusterStatus(healing=healing)).lines()) >= {
        "Rebuild: 41% done, 53 of 90 objects and parts left (1.0 GiB), about 4 minutes to go",
        "Rebalance: counting its work, 7 objects and parts so far",
        "WARNING: 2 damaged objects cannot be repaired; `objstore-node scrub list` shows which",
    }


def test_data_loss_warning_falls_back_to_the_scrub_problem_text_if_no_object_count_is_reported():
    assert conclude(ClusterStatus()).problem("scrub") is None
    status = conclude(ClusterStatus(problems=[Problem(name="scrub", text="one")]))
    assert (status.health, status.problem("scrub").text) == ("failing", "one")


def test_status_prints_one_data_loss_warning_even_if_nodes_report_different_counts():
    stale = [Problem(name="scrub", text=f"{count} damaged objects") for count in (2, 3)]
    status = conclude(ClusterStatus(problems=stale, healing=HealingStatus(unrecoverable=3)))
    (line,) = (line for line in status.lines() if "damaged" in line)
    assert line.startswith("WARNING: 3 damaged objects")
