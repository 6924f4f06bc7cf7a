"""The Helm chart on a real API server, with real controllers. Its pods run from the real image.

`OBJSTORE_CHART_PROCEDURES=1` adds the procedures of docs/kubernetes.md that change the size of a release.
"""

from __future__ import annotations

import json
import os
import subprocess
import tomllib

import pytest
import yaml

from objstore import __version__
from objstore.cluster.peers.secret import new_secret
from tests.deploy.containers import Containers, built_image, logs
from tests.deploy.control_plane import CHART, RARE_COLLECTIONS, control_plane
from tests.deploy.example_setup import EXAMPLE, SECRETS, check_example
from tests.deploy.kubelet import Kubelet
from tests.deploy.service_network import ACCESS_KEY, SECRET_KEY, ServiceNetwork
from tests.kit.clients.certificates import make_certificates
from tests.kit.waiting import wait_until
from tests.needs import ROOT, program, require

WITH_PROCEDURES = bool(os.environ.get("OBJSTORE_CHART_PROCEDURES"))
CLUSTER = ("storage.nodes=3", "clusterSecret.existingSecret=cluster")
QUICK = ("settings.drain_delay_s=0", "settings.buckets={box}")
BACKUP = ("backup.enabled=true", "backup.existingClaim=backups")
CATALOG = ("catalog.drives=1", "catalog.size=5Gi", "catalog.storageClass=ssd")
SETUP = (f"--set-file=setup.file={EXAMPLE}", "setup.existingSecret=users")
EVERYTHING = (
    *SETUP,
    *CLUSTER,
    *BACKUP,
    "backup.excludeBuckets={cache}",
    *CATALOG,
    *("rootKeys.existingSecret=root", "tls.existingSecret=tls", "gateways.enabled=true"),
    *("persistence.drives=2", "persistence.storageClass=fast", "service.type=LoadBalancer"),
    *("ingress.enabled=true", "ingress.host=s3.example.com", "ingress.tlsSecret=public"),
    *("ingress.consoleHost=console.example.com", "ingress.className=traefik"),
    *("monitoring.serviceMonitor.enabled=true", "monitoring.prometheusRule.enabled=true"),
    *("monitoring.dashboard.enabled=true", "monitoring.labels.release=prometheus"),
    *("storage.nodeSelector.disk=ssd", "storage.tolerations[0].operator=Exists"),
    *("gateways.podAnnotations.team=a", "imagePullSecrets[0].name=registry"),
    *("extraEnv[0].name=TZ", "extraEnv[0].value=UTC", "settings.block_bytes=4194304"),
    *("extraVolumes[0].name=more", "extraVolumes[0].secret.secretName=more"),
    *("extraVolumeMounts[0].name=more", "extraVolumeMounts[0].mountPath=/more"),
    f"image.digest=sha256:{'0' * 64}",
)


def render(*values, chart=CHART, release="objstore"):
    require("helm")
    command = [program("helm"), "template", release, chart, "--kube-version=1.29.0"]
    command += [value if value.startswith("--") else f"--set={value}" for value in values]
    return subprocess.run(
        command, env=RARE_COLLECTIONS, capture_output=True, text=True, check=False
    )


@pytest.mark.system
@pytest.mark.parametrize(
    ("values", "known", "expected"),
    [
        ((), "--one-copy", "/data/0 --progress --one-copy"),
        (("backup.oneCopy=null",), "--one-copy", "/data/0 --progress --one-copy"),
        (("backup.oneCopy=false",), "--one-copy", "/data/0 --progress"),
        ((), "--keep", "/data/0"),
        (
            (*CLUSTER, "backup.excludeBuckets={a,b}"),
            "--one-copy",
            "--exclude-bucket=a --exclude-bucket=b --progress --one-copy",
        ),
    ],
)
def test_the_backup_job_uses_the_options_that_its_image_has(tmp_path, values, known, expected):
    """`helm upgrade --reuse-values` leaves `oneCopy` unset."""
    stand_in = tmp_path / "objstore-node"
    stand_in.write_text(f'#!/bin/sh\nif [ "$2" = --help ]; then echo {known}; else echo "$@"; fi\n')
    stand_in.chmod(0o755)
    documents = yaml.safe_load_all(render(*BACKUP, *values).stdout)
    [job] = [one["spec"]["jobTemplate"] for one in documents if one and one["kind"] == "CronJob"]
    [container] = job["spec"]["template"]["spec"]["containers"]
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    lines = subprocess.check_output(container["args"], env=variables, text=True).splitlines()
    assert lines[-1] == f"backup --to=/backup/objstore --keep=14 {expected}"


@pytest.fixture(scope="module")
def api_server(etcd, tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes"), etcd.url) as client:
        yield client


@pytest.fixture
def api(api_server):
    """A namespace with the Secrets `cluster`, `root` and `users`."""
    client = api_server.new_namespace()
    client.create_secret("cluster", {"cluster.key": new_secret(os.urandom(32)).text + "\n"})
    client.create_secret("root", {"access-key": ACCESS_KEY, "secret-key": SECRET_KEY + "\n"})
    client.create_secret("users", SECRETS)
    return client


@pytest.fixture
def kubelet(api, tmp_path):
    built_image()
    pods = 25 if WITH_PROCEDURES else 6
    with ServiceNetwork(tmp_path, pods) as network, Containers() as containers:
        yield Kubelet(api, network, containers, tmp_path)


def test_storage_pods_request_all_the_memory_that_they_may_use() -> None:
    """Eviction under memory pressure ignores disruption budgets."""
    resources = yaml.safe_load((CHART / "values.yaml").read_text())["storage"]["resources"]
    assert resources["requests"]["memory"] == resources["limits"]["memory"]


def test_the_chart_has_the_version_of_the_package() -> None:
    lines = (CHART / "Chart.yaml").read_text().splitlines()
    assert {f"version: {__version__}", f"appVersion: {__version__}"} <= set(lines)


@pytest.mark.system
def test_invalid_values_are_rejected_with_the_cause() -> None:
    for values, cause in (
        (["storage.nodes=2"], "two nodes lose their quorum"),
        (["storage.nodes=3"], "needs clusterSecret.existingSecret"),
        (["storage.replicas=3"], "'replicas' not allowed"),
        (["persistence.size=100"], "/persistence/size"),
        (["gateways.enabled=true"], "needs a cluster"),
        ([*CLUSTER, "persistence.enabled=false"], "need volumes"),
        ([*CLUSTER, "storage.drained={objstore-2}"], "objstore-2, which still runs"),
        (["backup.enabled=true"], "needs backup.existingClaim"),
        ([*BACKUP, "persistence.accessMode=ReadWriteOncePod"], "mounts its volumes"),
        (["setup.file=setup.toml"], "Use --set-file"),
        (["settings.dirs={/tmp}"], "use persistence.drives"),
        (["settings.catalog_dirs={/tmp}"], "use catalog.drives"),
        (["extraEnv[0].name=OBJSTORE_ROOT_SECRET_KEY_FILE"], "use rootKeys.existingSecret"),
        ([*EVERYTHING, "ingress.consoleHost=ui.s3.example.com"], "which name buckets"),
    ):
        done = render(*values)
        assert done.returncode
        assert cause in done.stderr
    for release in ("my.store", "3store"):
        assert "or set fullnameOverride" in render(release=release).stderr
    assert render("fullnameOverride=store", release="my.store").returncode == 0


def create_monitoring_types(api):
    """The Prometheus Operator is not available, so these definitions accept any content."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in ("ServiceMonitor", "PrometheusRule"):
        spec = {
            "group": "monitoring.coreos.com",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": f"{kind.lower()}s"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        api.create(path, f"{kind.lower()}s.monitoring.coreos.com", spec=spec)
    group = "/apis/monitoring.coreos.com/v1"
    wait_until(lambda: api.request("GET", group)[1].count(b'"singularName"') == 2)


@pytest.mark.system
def test_the_packaged_chart_passes_strict_validation_and_pod_security(api, tmp_path) -> None:
    create_monitoring_types(api)
    api.run("helm", "lint", "--strict", CHART)
    api.run("helm", "package", CHART, "--destination", tmp_path)
    package = tmp_path / f"objstore-{__version__}.tgz"
    assert render(*EVERYTHING, chart=package).stdout == render(*EVERYTHING).stdout
    for values in (["persistence.enabled=false"], BACKUP, EVERYTHING):
        rendered = render(*values, chart=package)
        assert rendered.returncode == 0, rendered.stderr
        strict = ["--dry-run=server", "--validate=strict", "--warnings-as-errors", "--output=json"]
        done = api.run("kubectl", "apply", "--server-side", *strict, "-f-", stdin=rendered.stdout)
    made = {(it["kind"], it["metadata"]["name"]): it for it in json.loads(done.stdout)["items"]}
    assert "Secret" not in {kind for kind, _ in made}
    dashboard = made["ConfigMap", "objstore-dashboard"]["data"]["objstore.json"]
    assert dashboard == (ROOT / "deploy/monitoring/dashboard.json").read_text()
    groups = made["PrometheusRule", "objstore"]["spec"]["groups"]
    alerts = [rule for group in groups for rule in group["rules"] if "alert" in rule]
    assert len(alerts) == (ROOT / "deploy/monitoring/alerts.yml").read_text().count("- alert:")


@pytest.mark.system
def test_values_that_would_orphan_a_volume_change_nothing(api) -> None:
    api.create_secret("other", {"cluster.key": new_secret(os.urandom(32)).text})
    installed = (*CLUSTER, "storage.nodes=4", "persistence.drives=2")
    api.deploy(*installed)
    wait_until(lambda: len(api.names("persistentvolumeclaims")) == 8)
    for values, cause in (
        (["storage.nodes=3"], "drive-0-objstore-3: storage.nodes is 3"),
        (["storage.nodes=1"], "drive-0-objstore-1: storage.nodes is 1"),
        (["persistence.drives=1"], "drive-1-objstore-0: persistence.drives is 1"),
        (["storage.nodes=1", "persistence.enabled=false"], "persistence.enabled is false"),
        (["fullnameOverride=minio"], "Set fullnameOverride=objstore"),
        (["persistence.drives=3"], "persistence.drives would change from 2 to 3"),
        (["persistence.size=1Ti"], 'persistence.size would change from "100Gi" to "1Ti"'),
        (CATALOG, "catalog.drives would change from 0 to 1"),
        (["clusterSecret.existingSecret=other"], "holds a different secret"),
        (["rootKeys.existingSecret=other"], "no field access-key. Its fields are: cluster.key"),
    ):
        assert cause in api.deploy(*values, check=False).stderr
    assert api.get("statefulsets/objstore")["metadata"]["generation"] == 1

    api.deploy("storage.nodes=3", "storage.drained={objstore-3}")
    api.run("helm", "uninstall", "objstore")
    assert "would orphan the volume claim" in api.deploy(check=False).stderr
    api.deploy(*installed)


@pytest.mark.system
def test_a_release_adopts_and_gives_up_a_catalog_volume(api) -> None:
    def replace_stateful_set(*values):
        api.run("kubectl", "delete", "statefulset", "objstore", "--cascade=orphan")
        return api.deploy(*values, check=False)

    api.deploy(*BACKUP)
    api.deploy("catalog.size=1Gi")  # Without a catalog volume, no claim template has this value.
    assert replace_stateful_set(*CATALOG).returncode == 0
    api.run("kubectl", "delete", "pod", "--ignore-not-found", "objstore-0")
    wait_until(lambda: "catalog-0-objstore-0" in api.names("persistentvolumeclaims"))
    claim = api.get("persistentvolumeclaims/catalog-0-objstore-0")["spec"]
    assert (claim["storageClassName"], claim["resources"]["requests"]) == (
        "ssd",
        {"storage": "5Gi"},
    )
    cron_job = api.run("kubectl", "get", "cronjob/objstore-backup", "--output=json").stdout
    job = json.loads(cron_job)["spec"]["jobTemplate"]
    for workload in (api.get("statefulsets/objstore"), job):
        [container] = workload["spec"]["template"]["spec"]["containers"]
        assert container["args"][-2:] == ["/data/0", "--catalog-dir=/catalog/0"]
        assert {"name": "catalog-0", "mountPath": "/catalog/0"} in container["volumeMounts"]

    assert "catalog.size would change" in api.deploy("catalog.size=9Gi", check=False).stderr
    refused = replace_stateful_set("catalog.drives=0")
    assert "catalog-0-objstore-0: catalog.drives is 0" in refused.stderr
    api.run("kubectl", "delete", "pvc", "--wait=false", "catalog-0-objstore-0")
    api.deploy("catalog.drives=0")


@pytest.mark.system(long=True)
@pytest.mark.usefixtures("own_cluster")
def test_a_cluster_serves_through_a_gateway_and_survives_new_addresses(kubelet, pattern) -> None:
    api, s3, body = kubelet.api, kubelet.network.s3, pattern(1_000_000)
    api.deploy(
        *CLUSTER, *QUICK, *SETUP, *BACKUP, "rootKeys.existingSecret=root", "gateways.enabled=true"
    )
    kubelet.wait_until_ready(4)
    kubelet.execute("objstore-0", "objstore-node cluster wait")
    gateway = kubelet.pod("objstore-gateway")
    assert f"//{kubelet.network.address(gateway.host)}:" in kubelet.url("objstore")
    assert "<html" in kubelet.network.curl(kubelet.url("objstore-console")).stdout
    s3(kubelet.url("objstore") + "/box/before", put=body)
    check_setup(kubelet)
    check_backup(kubelet)

    kept = [gateway, kubelet.pod("objstore-0"), kubelet.pod("objstore-1")]
    api.deploy("image.tag=next", "storage.partition=2")
    kubelet.wait_until_ready(4, replacing=[kubelet.pod("objstore-2")])
    kubelet.execute("objstore-2", "objstore-node cluster wait")
    s3(kubelet.url("objstore") + "/box/after", put=body)
    kubelet.wait_until_ready(4)
    assert [pod for pod in kubelet.pods.values() if pod not in kept] == [kubelet.pod("objstore-2")]
    assert kubelet.pod("objstore-2").spec["image"] == "objstore:next"
    for key in ("before", "after"):
        assert s3(f"{kubelet.url('objstore')}/box/{key}") == body

    if WITH_PROCEDURES:
        api.deploy("storage.partition=0")
        kubelet.wait_until_ready(4, replacing=kept)
        api.deploy("storage.stopWaitSeconds=0")
        kubelet.wait_until_ready(4, replacing=storage_pods(kubelet))
        for procedure in (recreate_all_pods, add_and_retire_a_node, change_the_volumes):
            procedure(kubelet)
            kubelet.execute("objstore-0", "objstore-node cluster wait --timeout 200")
            kubelet.execute("objstore-0", "objstore-node cluster check")
            assert s3(kubelet.url("objstore") + "/box/before") == body


def check_setup(kubelet):
    check_example(kubelet.network, kubelet.url("objstore"))
    kubelet.execute(
        "objstore-0", "objstore-node apply /etc/objstore/setup/setup.toml --data /data/0 --dry-run"
    )


def check_backup(kubelet):
    def metrics():
        return kubelet.network.curl(kubelet.url("objstore") + "/_/metrics").stdout

    assert "\nobjstore_backup_overdue 1" in metrics()
    kubelet.run_cron_job("objstore-backup")
    kubelet.wait(lambda: "\nobjstore_backup_overdue 0" in metrics())


def storage_pods(kubelet):
    return [pod for pod in kubelet.pods.values() if "gateway" not in pod.name]


def recreate_all_pods(kubelet):
    old = storage_pods(kubelet)
    kubelet.api.run("kubectl", "delete", "pod", "--wait=false", *(pod.name for pod in old))
    kubelet.wait_until_ready(4, replacing=old)


def add_and_retire_a_node(kubelet):
    old = storage_pods(kubelet)
    kubelet.api.deploy("storage.nodes=4")
    kubelet.wait_until_ready(5)
    node = f"objstore-3.objstore-peers.{kubelet.api.namespace}.svc.cluster.local"
    for command in ("add", "wait", f"drain {node}", "wait"):
        kubelet.execute("objstore-0", f"objstore-node cluster {command}")
    kubelet.api.deploy("storage.nodes=3", "storage.drained={objstore-3}")
    kubelet.wait_until_ready(4)
    kubelet.execute("objstore-0", f"objstore-node cluster remove {node}")
    kubelet.api.run("kubectl", "delete", "pvc", "drive-0-objstore-3")
    assert storage_pods(kubelet) == old


def change_the_volumes(kubelet):
    kubelet.api.run("kubectl", "delete", "statefulset", "objstore", "--cascade=orphan")
    kubelet.api.deploy("persistence.drives=2", "persistence.size=200Gi")
    for pod in sorted(storage_pods(kubelet), key=lambda pod: pod.name):
        kubelet.api.run("kubectl", "delete", "pod", "--wait=false", pod.name)
        kubelet.wait_until_ready(4, replacing=[pod])
        kubelet.execute(pod.name, "objstore-node cluster wait")
    assert all(pod.spec["args"] == ["serve", "/data/0", "/data/1"] for pod in storage_pods(kubelet))


@pytest.mark.system
@pytest.mark.extended
def test_one_node_generates_its_keys_and_keeps_its_data(kubelet, pattern, tmp_path) -> None:
    api, s3, body = kubelet.api, kubelet.network.s3, pattern(1_000_000)
    files = make_certificates(tmp_path)
    api.create_secret("tls", {"tls.crt": files.cert.read_text(), "tls.key": files.key.read_text()})
    notes = api.deploy(*QUICK, *SETUP, *BACKUP, "tls.existingSecret=tls").stdout
    kubelet.wait_until_ready(1)
    show_keys = notes.partition("exec objstore-0 -- ")[2].splitlines()[0]
    stored = tomllib.loads(kubelet.execute("objstore-0", show_keys))
    keys = stored["access_key"], stored["secret_key"]
    assert keys[1] not in logs(kubelet.pod("objstore-0").container)
    s3(kubelet.url("objstore") + "/box/key", put=body, keys=keys)
    check_setup(kubelet)
    check_backup(kubelet)

    old = kubelet.pod("objstore-0")
    api.deploy("image.tag=next")
    kubelet.wait_until_ready(1, replacing=[old])
    assert s3(kubelet.url("objstore") + "/box/key", keys=keys) == body

    if WITH_PROCEDURES:
        assert "delete pod objstore-0" in api.deploy(*CLUSTER).stdout
        kubelet.wait(lambda: len(kubelet.pods) == 3)
        api.run("kubectl", "delete", "pod", "--wait=false", "objstore-0")
        kubelet.wait_until_ready(3)
        for command in ("wait", "finalize", "check"):
            kubelet.execute("objstore-0", f"objstore-node cluster {command}")
        assert s3(kubelet.url("objstore") + "/box/key", keys=keys) == body
