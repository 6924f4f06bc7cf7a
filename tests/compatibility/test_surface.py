"""The current code must offer the whole public surface of every earlier release.

`tests/samples/write_surface.py` generates the sample. Additions are allowed unless they are required inputs.
"""

from __future__ import annotations

import importlib
import subprocess
import sys
from contextlib import suppress

import pytest

from tests.compatibility.released import RELEASES, differences, load_sample, section_of_all
from tests.kit.machines.mixed_cluster import CURRENT
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.samples import write_surface as surface
from tests.tiers import system_rows

RETIRED_LOG_EVENTS = {"job_handed_out"}
"""Events that may disappear. No job reads the assignment that `job_handed_out` reports."""
CHANGED_DEFAULTS = {"fadf873": ["/workers/default was 1 and is now 0"]}


@pytest.fixture(params=RELEASES)
def commit(request):
    return request.param


@pytest.fixture
def released(commit):
    return load_sample("surface.json", commit)


def new_required_inputs(released, current, path=""):
    """Yield the required options, arguments and parameters that were added to a released command or function."""
    for name, row in current.items():
        if not isinstance(row, dict):
            continue
        if name in released:
            yield from new_required_inputs(released[name], row, f"{path}/{name}")
        elif row.get("required") is True:
            yield f"{path}/{name}"


def test_released_commands_are_accepted(released):
    """Scripts depend on command names, options, argument positions and defaults."""
    current = surface.commands()
    changes = differences(released["commands"], current)
    became_optional = "/required was True and is now False"
    # It collects its values only to reject a second file, which used to replace the first one silently.
    rejects_repetition = "--setup-file/multiple was False and is now True"
    assert [one for one in changes if not one.endswith((became_optional, rejects_repetition))] == []
    assert list(new_required_inputs(released["commands"], current)) == []


def test_released_settings_are_accepted(commit, released):
    """Deployments depend on each setting's TOML key, environment variable, flag and default."""
    current = surface.settings()
    changes = list(differences(released["settings"], current))
    assert changes == CHANGED_DEFAULTS.get(commit, [])
    variables = {*surface.environment_variables(), *(row.get("env") for row in current.values())}
    assert set(released["environment_variables"]) - variables == set()


def test_released_log_events_are_emitted(released):
    """Alerts and log queries match event names. Each one must still be the first argument of a call."""
    current = set(surface.log_events(methods=None))
    assert set(released["log_events"]) - RETIRED_LOG_EVENTS - current == set()


def test_released_testing_api_is_importable(released):
    """The test suites of other projects import these names and use these fixtures."""
    current = {}
    for name in released["testing_api"]:
        module, _, attribute = name.partition(":")
        current[name] = surface.describe(getattr(importlib.import_module(module), attribute))
    assert list(differences(released["testing_api"], current)) == []
    assert list(new_required_inputs(released["testing_api"], current)) == []


def test_released_fixtures_are_registered(tmp_path):
    """A project that only installs the package gets the fixtures and the ini option through the pytest entry point."""
    (tmp_path / "pytest.ini").write_text("[pytest]\nobjstore_environment = true\n")
    command = [sys.executable, "-m", "pytest", "--fixtures", "--strict-config"]
    listed = subprocess.check_output(command, cwd=tmp_path, text=True)
    names = {line.partition(" ")[0] for line in listed.splitlines()}
    rows = section_of_all("surface.json", "testing_api").values()
    assert {row["fixture"] for row in rows if "fixture" in row} <= names


@pytest.mark.parametrize(
    "launch",
    [("-m", "objstore.server.main"), ("-c", "from objstore.server.entry import main; main()")],
    ids=["module", "entry point"],
)
def test_released_entry_points_run(launch):
    """Service definitions run the module, and scripts installed by the release import the entry point."""
    output = subprocess.check_output([sys.executable, *launch, "version"], cwd=CURRENT, text=True)
    assert output.startswith("objstore")


@pytest.fixture(scope="module", params=system_rows(surface.DEPLOYMENTS, "cluster"))
def deployment(request, tmp_path_factory):
    """The name of a deployment, and its servers running the current code."""
    if request.param == "cluster":
        require("etcd")
    with surface.deployment(request.param, tmp_path_factory.mktemp("surface"), CURRENT) as cluster:
        yield request.param, cluster


def test_released_routes_respond(deployment, released):
    """Probes, scripts and the console depend on each route's status, media type and JSON keys."""
    name, cluster = deployment
    assert list(differences(released[f"routes of {name}"], surface.routes(cluster))) == []


def test_released_metrics_are_exported(deployment, released):
    """Dashboards and alerts depend on each metric's name, type and labels."""
    name, cluster = deployment

    def missing():
        return list(differences(released[f"metrics of {name}"], surface.metrics(cluster)))

    with suppress(TimeoutError):  # Some gauges get their first sample from a background job.
        wait_until(lambda: not missing(), "the released metrics", timeout_s=30)
    assert missing() == []
