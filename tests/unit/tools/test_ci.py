"""The order and the exit code of `.ci/run`, with a `make` that records its targets and fails on request."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.needs import ROOT

MAKE = """#!/bin/sh
echo "$@" >> "$0.calls"
case " $* " in *" $FAILING "*) echo "$FAILING is broken"; exit 2;; esac
"""
INSTALLATION = ("setup", "client-programs", "clients", "etcd")
BEFORE_TESTS = (*INSTALLATION, "test-bytecode", "gates", "docs-site", "smoke")
BESIDE_FAST_TESTS = ("fresh-machines", "test-images", "wine", "etcd-versions")
BEFORE_SYSTEM_TESTS = (*BEFORE_TESTS, *BESIDE_FAST_TESTS, "test", "test-fast", "needs-check")
STEPS = (*BEFORE_SYSTEM_TESTS, "test-system")


def run_ci(directory, *arguments: str, failing: str = "nothing") -> tuple[int, str, list[str]]:
    """Return the exit code, the output, and the arguments of all calls of make."""
    make = directory / "make"
    make.write_text(MAKE)
    make.chmod(0o755)
    done = subprocess.run(
        [ROOT / ".ci/run", *arguments],
        env=os.environ | {"PATH": f"{directory}:{os.environ['PATH']}", "FAILING": failing},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    return done.returncode, done.stdout, (directory / "make.calls").read_text().split()


def test_pipeline_without_failures_runs_every_step(tmp_path):
    code, output, called = run_ci(tmp_path)
    assert code == 0
    assert "everything passed" in output
    assert {*STEPS, "COVERAGE=1"} <= set(called)


@pytest.mark.parametrize("step", STEPS)
def test_failed_step_fails_the_pipeline_and_is_shown(tmp_path, step):
    code, output, called = run_ci(tmp_path, failing=step)
    assert code != 0
    assert f"{step} is broken" in output
    assert "everything passed" not in output
    assert ("test" in called) == (step not in BEFORE_TESTS)
    assert ("test-system" in called) == (step not in BEFORE_SYSTEM_TESTS)


def test_scheduled_pipeline_fails_with_the_extended_tests(tmp_path):
    code, _, called = run_ci(tmp_path, "extended", failing="test-extended")
    assert code != 0
    assert {"clients-all", "etcd-versions", "needs-check", "test-system"} <= set(called)
