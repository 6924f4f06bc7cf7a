"""`mc admin trace`, `mc watch` and `mc mirror --watch` on a whole alias, and the errors of declined commands."""

from __future__ import annotations

import json
import shlex
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from objstore.testing import S3Server
from objstore.testing.events import EventReceiver
from tests import needs
from tests.clients.test_mc_events import running
from tests.clients.test_minio_tools import SECRET, Mc
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

DECLINED = {
    "admin cluster iam export s": "setup export",
    "admin cluster bucket export s/box": "setup export",
    "admin heal s": "scrub start",
    "admin heal -r s/box": "scrub start",
    "admin decommission status s": "cluster drain",
    "admin rebalance start s": "job list",
    "admin scanner status s --json": "scrub status",
    "admin scanner trace s": "job list",
    "admin replicate info s": "apply",
    "admin config export s": "serve --help",
    "admin update s --yes": "version",
    "batch list s": "import",
    "idp openid ls s": "server",
    "support diag s --airgap": "status",
    "support perf object s --airgap": "bench",
}
"""The `objstore-node` command that each error names."""


@pytest.fixture(autouse=True)
def _mc():
    needs.require("mc")


@contextmanager
def in_background(mc, line):
    """Yield a function that waits until the output has some text, and returns the output."""
    log = mc.folder / f"{line.replace('/', '')}.log"

    def shows(text, poke=lambda: None):
        def output():
            poke()
            return log.read_text()

        return wait_until(output, line, accept=lambda shown: text in shown)

    with running([needs.program("mc"), *shlex.split(line)], mc.environment, log):
        yield shows


def test_declined_commands_name_an_alternative(tmp_path):
    with S3Server(buckets=("box",), syncs=False) as server, ThreadPoolExecutor(4) as pool:
        mc = Mc(tmp_path, server.endpoint_url, server.access_key, server.secret_key)
        outputs = list(pool.map(lambda line: mc(line, fails=True, TMPDIR=str(tmp_path)), DECLINED))
    for output, command in zip(outputs, DECLINED.values(), strict=True):
        assert f"`objstore-node {command}" in output
        assert "Failed to parse" not in output
    assert not list(tmp_path.glob("*.zip"))


def test_trace_formats_and_filters(tmp_path):
    with S3Server(buckets=("box",), arguments=("--workers", "2"), syncs=False) as server:
        mc = Mc(tmp_path, server.endpoint_url, server.access_key, server.secret_key)
        mc(f"admin user add s app {SECRET}")
        mc("admin trace app", fails=True)

        def requests():
            mc("cp read.json s/box/k")
            mc("cat s/box/missing", fails=True)

        with (
            in_background(mc, "admin trace s") as plain,
            in_background(mc, "admin trace -v s") as verbose,
            in_background(mc, "admin trace --json --errors s") as errors,
            in_background(mc, "admin trace --funcname s3.PutObject --path box/* s") as uploads,
        ):
            assert "[200 OK] s3.PutObject" in plain("s3.PutObject", requests)
            shown = verbose("PUT /box/k", requests)
            assert f"Credential={server.access_key}/*REDACTED*" in shown
            assert "Signature=" not in shown
            lines = errors("missing", requests).split("\n")[:-1]
            assert {json.loads(line)["statusCode"] for line in lines} == {404}
            assert "missing" not in uploads("/box/k", requests)


def test_a_cluster(tmp_path, etcd_program):
    with MixedCluster(tmp_path / "cluster", tuned=SMALL) as cluster, EventReceiver() as receiver:
        cluster.start_all(options=("--workers", "2"))
        nodes = [Mc(tmp_path, cluster.url(node), *ROOT_KEYS) for node in cluster.nodes]
        first, second, third = nodes
        first(f"admin config set s notify_webhook:one endpoint={receiver.url}")
        first("admin service restart s --json")
        second("mb s/box")
        second("event add s/box arn:minio:sqs::one:webhook --event put")
        with (
            in_background(first, "admin trace s") as trace,
            in_background(first, "watch s") as watch,
        ):
            trace("s3.PutObject", lambda: first("cp read.json s/box/k"))
            watch("/box/k", lambda: first("cp read.json s/box/k"))
            third("mb s/new")
            for number, mc in enumerate(nodes):
                mc(f"cp read.json s/new/from-{number}")
                trace(f"/new/from-{number}")
                watch(f"/new/from-{number}")
            assert receiver.wait(1)
            cluster.stop(2)
            trace("objstore.NodeMissing")
            cluster.start(2, options=("--workers", "2"))
            trace("objstore.NodeResumed")
            cluster.stop(0)
            trace("this node is shutting down")


def test_mirror_of_a_whole_alias(tmp_path):
    with S3Server(buckets=("box",), syncs=False) as source, S3Server(syncs=False) as target:
        mc = Mc(tmp_path, source.endpoint_url, source.access_key, source.secret_key)
        keys = f"{target.access_key}:{target.secret_key}"
        mc.environment["MC_HOST_t"] = target.endpoint_url.replace("//", f"//{keys}@")

        def target_has(*names):
            wait_until(
                lambda: mc("find t", fails=None).split(),
                accept=lambda found: {one.rstrip("/") for one in found} - {"t"} == set(names),
            )

        mc("cp read.json s/box/old")
        with in_background(mc, "mirror --watch --remove s t"):
            target_has("t/box", "t/box/old")
            mc("mb s/new")
            mc("cp read.json s/new/k")
            target_has("t/box", "t/box/old", "t/new", "t/new/k")
            mc("rm s/box/old")
            target_has("t/box", "t/new", "t/new/k")
            mc("rb s/box")
            target_has("t/new", "t/new/k")
