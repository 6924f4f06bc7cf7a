"""The alert rules, the runbook and the dashboard, against promtool and a real cluster. The same cluster exports traces."""

from __future__ import annotations

import json
import math
import os
import re
import shlex
import signal
import subprocess
from contextlib import ExitStack, contextmanager, suppress
from urllib.parse import urlencode, urlsplit

import click
import pytest
import yaml
from botocore.exceptions import ClientError

from objstore.cli.main import cli
from tests.kit.fakes.otlp_receiver import otlp_environment, otlp_receiver
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, extract_release, http_get
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until
from tests.needs import program, require

ALERTS = CURRENT / "deploy" / "monitoring" / "alerts.yml"
DASHBOARD = ALERTS.with_name("dashboard.json")
RUNBOOK = CURRENT / "docs" / "runbook.md"
MIB = 2**20


def requests(errors):
    """1,000 successful requests a minute, and a series of errors."""
    name = "objstore_request_outcomes_total"
    return {f'{name}|outcome="success"': "0+1000x500", f'{name}|outcome="server_error"': errors}


def drive(free, **more):
    values = {"size_bytes": "1000x500", "reserve_bytes": "50x500", "free_bytes": free} | more
    return {f"objstore_drive_{name}": value for name, value in values.items()}


def histogram(name, slow):
    counts = {"0.05": f"0+{100 - slow}x30", "5.0": "0+100x30", "+Inf": "0+100x30"}
    return {f'objstore_{name}_seconds_bucket|le="{le}"': value for le, value in counts.items()}


def partitions(here, there):
    return {
        "objstore_metadata_partitions": "256x9",
        "objstore_metadata_partitions_writable": f"{here}x9",
        'objstore_metadata_partitions_writable|node="b"': f"{there}x9",
    }


VERSIONS = {f'objstore_build_info|objstore="{version}"': "1x1500" for version in "12"}
CASES = [
    # The alerts that fire, the minute, and the series at one sample a minute.
    ("ErrorBudgetFastBurn", 10, requests("0+20x500")),
    ("ErrorBudgetFastBurn", 30, requests("0+8x500")),
    ("ErrorBudgetSlowBurn", 90, requests("0+2x500")),
    ("", 90, requests("0+0.5x500")),
    ("", 55, requests("0+100x10 1000x100")),  # The errors have stopped.
    ("", 9, {'objstore_request_outcomes_total|outcome="server_error"': "0+1x9"}),  # idle
    ("NodeDown", 4, {"up": "1 0x9"}),
    ("", 4, {"up": "1 1 1 0 1"}),
    ("NoTargets", 12, {"up": "1 stale"}),
    ("NodeNotReady", 11, {"objstore_ready": "0x20"}),
    ("HealthUnknown", 11, {'objstore_health|state="unknown"': "1x20"}),
    ("PeerUnreachable", 6, {"objstore_peers_disconnected": "1x9"}),
    ("ControlStoreUnreachable", 6, {"objstore_control_store_up": "0x9"}),
    ("MixedVersions", 1441, VERSIONS),
    ("MasterKeysUnavailable", 3, {"objstore_vault_up": "0x9"}),
    ("ClockUntrusted", 6, {"objstore_clock_offset_seconds": "3600x9"}),
    ("RestartRequired", 6, {"objstore_restart_wanted": "1x9"}),
    ("WorkersDown", 6, {"objstore_workers_down": "1x9"}),
    ("CertificateExpiring", 61, {"objstore_certificate_expires_seconds": "1000000x70"}),
    ("", 61, {"objstore_certificate_expires_seconds": "0x70"}),
    ("AuditLogFailing", 3, {"objstore_audit_dropped_records_total": "0 0 1 1"}),
    ("AuditLogFailing", 3, {"objstore_audit_write_errors_total": "0 0 1 1"}),
    ("DriveOffline", 70, drive("0x99", up="0x99", size_bytes="0x99", reserve_bytes="0x99")),
    ("DriveSlow", 6, {"objstore_drive_slow": "1x9"}),
    ("DriveErrors", 3, {"objstore_drive_errors": "0 0 1 1"}),
    ("DriveFull", 6, drive("60x9")),
    ("DriveFull", 6, drive("900x9", inodes="100x9", free_inodes="0x9")),
    ("", 70, drive("300x99", inodes="0x99", free_inodes="0x99")),
    ("DriveFillingUp", 70, drive("140x99")),
    ("DriveFillingUp", 70, drive("400-0.1x99")),
    ("MetadataUnavailable", 3, partitions(100, 100)),
    ("", 3, partitions(100, 156)),
    (
        "MetadataDegraded",
        16,
        {
            "objstore_metadata_replicas_offline": "0x20",
            "objstore_metadata_replicas_unreadable": "1x20",
        },
    ),
    ("MetadataCopyStuck", 6, {"objstore_metadata_copies_stuck": "1x10"}),
    ("DataWithoutRedundancy", 16, {'objstore_repair_queue_extents|redundancy="none"': "1x20"}),
    ("RepairBacklog", 361, {'objstore_repair_queue_extents|redundancy="reduced"': "1x400"}),
    ("DataUnrecoverable", 2, {"objstore_scrub_unrecoverable_objects": "0 1x9"}),
    ("ScrubFoundDamage", 5, {"objstore_scrub_found": "0 0 2x9"}),
    ("", 400, {"objstore_scrub_found": "0 0 2x500"}),
    ("ScrubOverdue", 61, {"objstore_scrub_overdue": "1x70"}),
    ("BackupOverdue", 16, {"objstore_backup_overdue": "1x20"}),
    ("JobFailing", 35, {"objstore_job_errors": "0+1x40"}),
    ("", 35, {"objstore_job_errors": "0 1x40"}),
    ("LifecycleStalled", 125, {"objstore_lifecycle_lag_seconds": "90000x130"}),
    ("LifecycleStalled", 125, {"objstore_lifecycle_postponed": "0 1x59 2x59 3x59"}),
    ("", 125, {"objstore_lifecycle_postponed": "0 1x130"}),
    ("ChangesDelayed", 6, {"objstore_change_lag_seconds": "1000x9"}),
    ("ChangesLost", 3, {"objstore_change_lost": "0 0 5 5"}),
    ("CommitsSlow", 20, histogram("commit", slow=5)),
    ("", 20, histogram("loop_lag", slow=5)),
    ("EventLoopLagging", 20, histogram("loop_lag", slow=50)),
]


def alerts():
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    return {rule["alert"]: rule for group in groups for rule in group["rules"] if "alert" in rule}


def dashboard_queries():
    panels = json.loads(DASHBOARD.read_text())["panels"]
    return [target["expr"] for panel in panels for target in panel.get("targets", ())]


def test_every_alert_has_a_runbook_section_and_a_case():
    rules = alerts()
    assert re.findall(r"^### (\w+)", RUNBOOK.read_text(), re.MULTILINE) == list(rules)
    assert {f"Objstore{name}" for name, _, _ in CASES if name} == set(rules)
    for name, rule in rules.items():
        assert rule["annotations"]["runbook"] == f"docs/runbook.md#{name.lower()}"
        assert f"### {name}\n\n{rule['labels']['severity'].title()}." in RUNBOOK.read_text()


def test_rules_and_dashboard_use_only_documented_metrics():
    expressions = " ".join([*dashboard_queries(), *(rule["expr"] for rule in alerts().values())])
    page = RUNBOOK.with_name("metrics.md").read_text()
    for name in set(re.findall(r"\b(?:objstore|process)_\w+", expressions)):
        assert f"`{name.removesuffix('_bucket')}`" in page


def test_the_commands_of_the_runbook_exist():
    lines = re.findall(r"(?:^|`)objstore-node ([^`\n]+)", RUNBOOK.read_text(), re.MULTILINE)
    assert lines
    for line in lines:
        command, words = cli, shlex.split(line)
        while isinstance(command, click.Group):
            command = command.get_command(click.Context(command), words.pop(0))
        assert command is not None, line
        options = {option for parameter in command.params for option in parameter.opts}
        assert {word for word in words if word.startswith("--")} <= options, line


def promtool_case(alert, minute, series):
    inputs = []
    for selector, values in ({"up": f"1x{minute}"} | series).items():
        name, _, labels = selector.partition("|")
        inputs.append(
            {"series": f'{name}{{job="objstore",instance="a",{labels}}}', "values": values}
        )
    firing = [{"labels": f'{{alertname="Objstore{alert}"}}', "value": 1}] if alert else []
    check = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": f"{minute}m",
        "exp_samples": firing,
    }
    return {
        "name": f"{alert} {series}",
        "interval": "1m",
        "input_series": inputs,
        "promql_expr_test": [check],
    }


@pytest.mark.system
def test_each_case_fires_exactly_its_alert(tmp_path):
    require("prometheus")
    cases = tmp_path / "cases.yml"
    tests = [promtool_case(*case) for case in CASES]
    cases.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": tests}))
    subprocess.run([program("promtool"), "check", "rules", ALERTS], check=True)
    rare_collections = os.environ | {"GOGC": "800", "GOMAXPROCS": "1"}  # a third less CPU time
    subprocess.run([program("promtool"), "test", "rules", cases], env=rare_collections, check=True)


@contextmanager
def prometheus(folder, cluster):
    """Run Prometheus with the documented configuration and the shipped rules, but shorter waits. Yield a query function."""
    page = RUNBOOK.with_name("monitoring.md").read_text()
    config = yaml.safe_load(page.split("```yaml\n")[1].split("```")[0])
    config["global"] = {"evaluation_interval": "1s"}
    targets = [urlsplit(cluster.url(node)).netloc for node in cluster.nodes]
    config["scrape_configs"][0] |= {
        "scrape_interval": "2s",
        "static_configs": [{"targets": targets}],
    }
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    (folder / "alerts.yml").write_text(re.sub(r"\bfor: \w+", "for: 1s", ALERTS.read_text()))
    with reserved_ports(1) as port:

        def query(expression):
            with suppress(OSError):
                url = f"http://127.0.0.1:{port}/api/v1/query?{urlencode({'query': expression})}"
                return json.loads(http_get(url))["data"]["result"]
            return []

        command = [
            *("setpriv", "--pdeathsig", "KILL", program("prometheus")),
            f"--config.file={folder}/prometheus.yml",
            f"--storage.tsdb.path={folder}/tsdb",
            f"--web.listen-address=127.0.0.1:{port}",
        ]
        with subprocess.Popen(command) as process:
            try:
                yield query
            finally:
                process.kill()


@contextmanager
def small_drive(directory):
    directory.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", directory], check=True)
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


def check_traces(cluster, spans, nodes):
    """One trace of a PUT has the disk writes of these nodes, and every span leads up to the caller's."""
    trace_id, caller = os.urandom(16).hex(), os.urandom(8).hex()
    client = cluster.client(0, attempts=10)
    client.meta.events.register(
        "before-send.s3",
        lambda request, **_: request.headers.update(traceparent=f"00-{trace_id}-{caller}-01"),
    )
    body = os.urandom(MIB)

    def is_complete():
        trace = [span for span in spans if span.trace_id == trace_id]
        writers = {s.attributes["service.instance.id"] for s in trace if s.name == "disk write"}
        if len(writers) < nodes:  # A peer may not have been connected yet.
            client.put_object(Bucket="data", Key="traced", Body=body)
            return False
        names, parents = {span.name for span in trace}, {span.parent_id for span in trace}
        is_tree = parents - {span.span_id for span in trace} == {caller}
        return is_tree and names >= {"PutObject", "commit", "drive.write"}

    wait_until(is_complete, "a complete trace")
    assert (
        cluster.client(2, attempts=10).get_object(Bucket="data", Key="traced")["Body"].read()
        == body
    )


def check_dashboard(cluster, query):
    variables = {"$__rate_interval": "1m", "$__range": "6h", "$job": "objstore", "$instance": ".+"}
    empty = {re.sub(r"\$\w+", lambda name: variables[name[0]], one) for one in dashboard_queries()}
    client = cluster.client(1, attempts=10)

    def has_data(expression):
        return any(math.isfinite(float(series["value"][1])) for series in query(expression))

    def is_full():
        client.put_object(Bucket="data", Key="load", Body=bytes(MIB))
        with pytest.raises(ClientError):
            client.head_object(Bucket="data", Key="missing")
        empty.difference_update([one for one in empty if has_data(one)])
        return not empty

    with suppress(TimeoutError):
        wait_until(is_full, "data in every panel")
    assert not empty


@pytest.mark.system(long=True)
def test_a_real_cluster_is_traced_and_scraped_and_its_failures_fire_alerts(tmp_path, monkeypatch):
    for need in ("prometheus", "etcd", "release", "drives"):
        require(need)
    options = ["--traces", "--reserve-bytes", str(16 * MIB)]
    with ExitStack() as stack:
        port, spans = stack.enter_context(otlp_receiver())
        for name, value in otlp_environment(port).items():
            monkeypatch.setenv(name, value)
        cluster = MixedCluster(tmp_path, drives=2)
        small = stack.enter_context(small_drive(cluster.directories(2)[1]))
        stack.enter_context(cluster)
        cluster.start(0, options=options)
        cluster.start(1, options=options)
        cluster.start(2, extract_release(tmp_path / "release"), options[1:])
        query = stack.enter_context(prometheus(tmp_path, cluster))
        for node in cluster.nodes:
            cluster.wait_ready(node)
        cluster.client(0, attempts=10).create_bucket(Bucket="data")
        check_traces(cluster, spans, nodes=2)
        cluster.restart(2, options=options)
        check_traces(cluster, spans, nodes=3)
        check_dashboard(cluster, query)

        def is_firing(name, labels=""):
            return query(f'ALERTS{{alertname="Objstore{name}",alertstate="firing",{labels}}}')

        page = http_get(f"{cluster.url(2)}/_/metrics").decode()
        (slot,) = re.findall(r"objstore_drive_size_bytes\{(\S+)\} 2\.68435456e\+08", page)
        third = f'instance="{urlsplit(cluster.url(2)).netloc}"'
        transient = "(NodeDown|NodeNotReady|PeerUnreachable|ControlStoreUnreachable|Metadata.*)"
        wait_until(lambda: not query(f'ALERTS{{alertname=~"Objstore{transient}"}}'), "no alerts")
        assert not is_firing("DriveFull", f"{third},{slot}")

        space = os.statvfs(small)
        with (small / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, space.f_bavail * space.f_frsize - 16 * MIB)
        wait_until(lambda: is_firing("DriveFull", f"{third},{slot}"), "the full drive's alert")

        os.killpg(cluster.processes[2].pid, signal.SIGKILL)
        wait_until(lambda: is_firing("NodeDown", third), "the killed node's alert")
        wait_until(lambda: is_firing("PeerUnreachable"), "the alert of its peers")
        wait_until(lambda: is_firing("MetadataDegraded"), "the alert for its replicas")
        wait_until(lambda: not is_firing("MetadataUnavailable"), "new leaders")
