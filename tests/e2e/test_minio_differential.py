"""The same varied requests on a real MinIO and on `objstore-node server`; see tests/kit/differential."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest

from objstore.s3.routing.operations import OPERATIONS
from tests.kit.differential.report import load_accepted, unlisted
from tests.kit.differential.scenarios import NOT_COMPARED, SCENARIOS
from tests.kit.differential.servers import both_servers
from tests.kit.differential.trials import Comparison, sample
from tests.needs import program, require
from tests.tiers import scaled


def test_every_operation_has_a_scenario_or_a_reason():
    excluded = re.compile("|".join(NOT_COMPARED.values()))
    expected = {row.name for row in OPERATIONS if row.handler and not excluded.fullmatch(row.name)}
    expected |= {"AssumeRole", "AssumeRoleWithLDAPIdentity", "AssumeRoleWithWebIdentity"}
    assert {scenario.operation for scenario in SCENARIOS} == expected


@pytest.mark.system
@pytest.mark.timeout(scaled(300, 3600))
def test_every_difference_from_minio_is_listed(tmp_path):
    require("minio")
    require("mc")
    seed = int(os.environ.get("OBJSTORE_SEED", "0"))
    trials = [*((one, ()) for one in SCENARIOS), *sample(SCENARIOS, seed, scaled(400, 20_000))]
    with both_servers(Path(program("minio")), tmp_path, SCENARIOS) as servers:
        comparison = Comparison(*servers)
        found = [one for trial in trials for one in comparison.run(*trial)]
    assert comparison.successes > comparison.trials / 2
    lines = unlisted(found, load_accepted())
    assert not lines, "\n".join(lines)
