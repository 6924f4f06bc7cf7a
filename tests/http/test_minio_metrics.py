"""MinIO's metrics paths: their series, their bearer token, and a bucket named `minio`."""

from __future__ import annotations

import anyio
import pytest

from objstore.api.minio import app
from objstore.metadata.lookups import SqlCatalog
from objstore.s3.routing.hosts import HostNames
from objstore.server import minio_metrics
from objstore.server.http.startup_gate import StartupGate
from objstore.testing.raw_client import RawCall
from tests.http.test_minio_defaults import PASSWORD, USER, anonymous, server
from tests.kit.clients.minio_admin import SECRET, Admin, allow, cheap_key, deny
from tests.kit.clients.minio_metrics import CLUSTER, samples, token

pytestmark = pytest.mark.usefixtures("small_layout")

ROOT = token(USER, PASSWORD)
FROM_MC = (
    "eyJhbGciOiJIUzUxMiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJwcm9tZXRoZXVzIiwic3ViIjoicm9vdHVzZXIiLCJleHAiOjQ5NTIzNDQ2Mzd9."
    "n4boVy3x95hqhZTQLqaYW32LFK1FhfSi1HIu_4hotJagd4xQh0edmWOXkfGxOoMepdBx8pkkuh_7fRVpZeFP4Q"
)
"""From `mc admin prometheus generate`, for the keys `rootuser` and `password`."""


def get(web, path=CLUSTER, bearer=ROOT):
    return anonymous(web, "GET", path, [("authorization", f"Bearer {bearer}")])


def test_the_series_of_each_version(tmp_path):
    expected = {
        CLUSTER: {
            "minio_cluster_health_status": 1,
            "minio_cluster_drive_offline_total": 0,
            "minio_cluster_usage_total_bytes": 5,
            ("minio_s3_requests_total", "putbucket"): 1,
            ("minio_s3_requests_errors_total", "getobject"): 1,
            ("minio_bucket_usage_total_bytes", "box"): None,
        },
        "/minio/v2/metrics/node": {"minio_cluster_nodes_online_total": 1},
        "/minio/v2/metrics/bucket": {("minio_bucket_usage_object_total", "box"): 1},
        "/minio/prometheus/metrics": {("bucket_usage_size", "box"): 5, "minio_disks_offline": 0},
        "/minio/metrics/v3": {("minio_api_requests_total", "PutObject", "s3"): 1},
        "/minio/metrics/v3/cluster/health": {
            "minio_cluster_health_drives_count": 1,
            "minio_cluster_usage_objects_count": None,
        },
    }

    async def main():
        async with server(tmp_path) as web:
            await web.ask("PUT", "/box")
            await web.ask("PUT", "/box/k", body=b"12345")
            await web.ask("GET", "/box/missing")
            for path, values in expected.items():
                found = samples((await get(web, path)).body)
                assert {name: found.get(name) for name in values} == values
            found = samples((await get(web)).body)
            kinds = "usable_free", "usable_total", "raw_total"
            free, usable, raw = (found[f"minio_cluster_capacity_{kind}_bytes"] for kind in kinds)
            assert 1 < free <= usable < raw
            drives = samples((await get(web, "/minio/v2/metrics/resource")).body)
            assert drives["minio_node_drive_total_bytes", str(tmp_path)] == raw

    anyio.run(main)


def test_a_bucket_that_hangs_does_not_hide_the_others(tmp_path, monkeypatch):
    read = SqlCatalog.partition_states

    async def hanging(self, bucket):
        await anyio.sleep(60 * (bucket.name == "slow"))
        return await read(self, bucket)

    async def main():
        async with server(tmp_path, MINIO_DEFAULT_BUCKETS="one,slow,two") as web:
            monkeypatch.setattr(SqlCatalog, "partition_states", hanging)
            monkeypatch.setattr(minio_metrics, "_TIMEOUT_S", 0.5)
            assert "minio_cluster_usage_total_bytes" not in samples((await get(web)).body)
            web.clock.at += 10_000
            found = samples((await get(web, "/minio/v2/metrics/bucket")).body)
            assert {bucket for _, bucket in found} == {"one", "two"}

    anyio.run(main)


def test_a_token_needs_a_valid_key_and_the_permission(tmp_path, monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)

    async def main():
        async with server(tmp_path) as web:

            async def statuses(*tokens):
                return {(await get(web, bearer=one)).status for one in tokens}

            admin, now_s = Admin(web), web.clock.at // 1000
            await admin("add-user", {"secretKey": "password"}, accessKey="rootuser")
            await admin.attach("diagnostics", user="rootuser")
            ann = await admin.user("ann", allow("admin:Prometheus"))
            await ann.service_account("scraper")
            await admin.user("bob", allow("admin:ServerInfo"))
            await admin.user("eve", allow("admin:*"), deny("admin:Prometheus"))
            of_ann = token("ann", SECRET), token("scraper", SECRET)
            assert await statuses(FROM_MC, token(USER, PASSWORD, exp=now_s + 1), *of_ann) == {200}
            await admin("set-user-status", accessKey="ann", status="disabled")
            wrong = {"exp": now_s}, {"nbf": now_s + 9}, {"iss": "other"}, {"alg": "none"}
            assert await statuses(*(token(USER, PASSWORD, **one) for one in wrong)) == {403}
            others = (token(name, SECRET) for name in ("bob", "eve", "nobody", USER))
            assert await statuses(*others, *of_ann, "", "a.b.c", ROOT[:-86]) == {403}
            assert "objstore:GetMetrics" in str(await admin.iam("ListRefusedRequests"))

    anyio.run(main)


@pytest.mark.parametrize(
    ("kind", "expected"), [("", [403, 200]), ("jwt", [403, 403]), ("public", [200, 200])]
)
def test_the_variable_chooses_the_open_paths(tmp_path, kind, expected):
    paths = CLUSTER, "/_/metrics"

    async def main():
        async with server(tmp_path, MINIO_PROMETHEUS_AUTH_TYPE=kind) as web:
            assert [(await anonymous(web, "GET", path)).status for path in paths] == expected
            assert [(await get(web, path)).status for path in paths] == [200, 200]
            gate = StartupGate(web.node.app, HostNames(), protects_metrics=True, retry_timeout_s=0)
            for path in paths:
                assert (await web.send(RawCall("GET", path), app=gate)).status == 503

    anyio.run(main)


def test_the_bucket_minio_keeps_its_objects(tmp_path):
    async def main():
        async with server(tmp_path, MINIO_DEFAULT_BUCKETS="minio:download") as web:
            await web.ask("PUT", CLUSTER, body=b"object")
            assert (await web.ask("GET", CLUSTER)).body == b"object"
            assert (await web.send(web.presigned("GET", CLUSTER))).body == b"object"
            assert (await anonymous(web, "GET", CLUSTER)).body == b"object"
            assert samples((await get(web)).body)["minio_cluster_usage_object_total"] == 1

    anyio.run(main)
