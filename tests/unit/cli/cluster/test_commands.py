"""`objstore-node cluster` as somebody types it."""

from __future__ import annotations

import stat
import subprocess
import sys
from types import SimpleNamespace

import msgspec
import pytest
from click.testing import CliRunner

from objstore.cli.cluster import changes as changing
from objstore.cli.cluster.commands import cluster
from objstore.cli.cluster.status import ClusterStatus
from objstore.cluster.peers.secret import read_secrets
from objstore.health.diagnosis import Problem
from objstore.health.report import conclude
from objstore.node_management.changes.requests import ChangeRequest


def test_secret_command_makes_its_output_file_readable_only_by_the_owner(tmp_path) -> None:
    """A shell makes the file readable for everybody; two secrets in it stand for a change-over."""
    file = tmp_path / "cluster.key"
    for mode in ("wb", "ab"):
        with file.open(mode) as output:
            subprocess.run(
                [sys.executable, "-m", "objstore.cli.main", "cluster", "secret"],
                stdout=output,
                check=True,
                timeout=60,
            )
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert len(read_secrets(file.read_text(encoding="utf-8"))) == 2


@pytest.mark.parametrize(
    ("words", "wish"),
    [
        ("plan --drain 10.0.0.3", {"add": "", "drain": "10.0.0.3", "is_trial": True}),
        ("add", {"add": "all"}),
        ("add 10.0.0.4", {"add": "10.0.0.4"}),
        ("drain 10.0.0.3", {"drain": "10.0.0.3"}),
        ("remove 10.0.0.3", {"drain": "10.0.0.3", "is_gone": True, "discards_data": False}),
        (
            "remove 10.0.0.3 --discard-data",
            {"drain": "10.0.0.3", "is_gone": True, "discards_data": True},
        ),
        ("throttle 10", {"pace": 10}),
        ("pause", {"pace": 0}),
        ("pace 10", {"pace": 10}),
        ("stop", {"pace": 0}),
    ],
)
def test_each_subcommand_sends_the_change_request_that_matches_its_arguments(
    monkeypatch, words, wish
) -> None:
    """A trial that is none, or the other node, moves everything for nothing."""
    asked = []

    def ask(given, _environ, _config, wish):
        asked.append((given["peer_address"], wish))
        return "{}", None

    monkeypatch.setattr(changing, "ask_for_change", ask)
    done = CliRunner().invoke(cluster, [*words.split(), "--json", "--peer-address", "a:1"])
    assert (done.exit_code, done.output) == (0, "{}\n")
    assert asked == [("a:1", wish)]
    assert msgspec.convert(wish, ChangeRequest)


@pytest.mark.parametrize(("before", "after"), [(0, 50), (10, 10)])
def test_resume_changes_only_the_throttle_of_a_paused_rebalance(monkeypatch, before, after) -> None:
    requests = []

    def ask(_given, _environ, _config, request):
        requests.append(request)
        return "{}", SimpleNamespace(pace=before)

    monkeypatch.setattr(changing, "ask_for_change", ask)
    assert CliRunner().invoke(cluster, ["resume", "--json"]).exit_code == 0
    assert requests == [{"is_trial": True}, {"pace": after}]


@pytest.mark.parametrize(
    ("name", "codes"),
    [
        (None, [0, 0]),
        ("scrub", [0, 1]),
        ("directories", [0, 1]),
        ("unknown", [1, 1]),
        ("writes", [1, 1]),
    ],
)
def test_only_a_strict_status_fails_for_warnings(monkeypatch, name, codes) -> None:
    found = conclude(ClusterStatus(problems=[Problem(name=name, text="cause")] if name else []))
    monkeypatch.setattr("objstore.cli.cluster.status.ask_for_status", lambda *_: found)
    lines = (["status", "--json"], ["status", "--json", "--strict"])
    assert [
        CliRunner().invoke(cluster, line, standalone_mode=False).return_value for line in lines
    ] == codes
