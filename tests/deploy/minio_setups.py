"""How 28 public projects run MinIO: command, variables, mounts, health check and init steps.

The facts come from the file and commit in each `source`; the credit for the setups goes to those projects. Scripts are reduced to
the commands that reach the server. Keys that a project leaves to a template or an `.env` file are placeholders here.

Init containers run a current `mc`, so three removed spellings are replaced by their successors: `config host add` by `alias set`,
`policy set` by `anonymous set`, and `admin policy set` by `admin policy attach`.
"""

from __future__ import annotations

from dataclasses import dataclass, field

LIVE = "curl -f http://localhost:9000/minio/health/live"
SERVICE_LINKS = {"MINIO_SERVICE_HOST": "10.96.0.9", "MINIO_PORT": "tcp://10.96.0.9:9000"}
"""Variables that Kubernetes adds for a Service named `minio`."""


@dataclass(frozen=True, kw_only=True)
class Setup:
    """The server container, its init steps, and what the application then expects."""

    source: str
    """GitHub repository, path and commit."""
    environment: dict[str, str] = field(default_factory=dict)
    entrypoint: str | None = None
    command: str = ""
    user: str = ""
    hosts: tuple[str, ...] = ("minio",)
    """The name of each server container."""
    port: int = 9000
    data: str = "/data"
    volumes: tuple[str, ...] = ()
    post_start: str = ""
    """Runs in the server's container, concurrently with the server's start."""
    health: str = ""
    """Runs in the server's container until it succeeds."""
    probe: str = ""
    """Runs outside until it succeeds."""
    init: str = ""
    """Runs outside, with the real `mc`. `$URL`, `$ROOT` and `$SECRET` are set, and `connect` retries `mc alias set s3`."""
    buckets: tuple[str, ...] = ()
    """The buckets that must exist afterwards. Without any, the application creates its own."""
    public: str = ""
    """A bucket that anonymous clients must be able to read."""
    keys: tuple[str, str] | None = None
    """The application's keys, unless they are the root keys."""
    region: str = "us-east-1"
    is_virtual_hosted: bool = False
    logged: str = ""
    """Text that must appear in the container's log."""

    @property
    def root_keys(self) -> tuple[str, str]:
        variables = self.environment
        return (
            variables.get("MINIO_ROOT_USER") or variables.get("MINIO_ACCESS_KEY", ""),
            variables.get("MINIO_ROOT_PASSWORD") or variables.get("MINIO_SECRET_KEY", ""),
        )


def root(user: str = "placeholder", password: str = "placeholder-secret", **more: str):
    return {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, **more}


def legacy(access: str = "placeholder", secret: str = "placeholder-secret", **more: str):
    return {"MINIO_ACCESS_KEY": access, "MINIO_SECRET_KEY": secret, **more}


SETUPS = {
    # Compose
    "budibase": Setup(
        source="Budibase/budibase hosting/docker-compose.yaml 00344b3b",
        environment=legacy(MINIO_BROWSER="off"),
        command="server /data",
        hosts=("minio-service",),
        volumes=("/data",),
        health=LIVE,
    ),
    "duckdb": Setup(
        source="duckdb/duckdb scripts/minio_s3.yml 455afc3b",
        environment=root("duckdb_minio_admin", "duckdb_minio_admin_password")
        | legacy("duckdb_minio_admin", "duckdb_minio_admin_password")
        | {"MINIO_REGION_NAME": "eu-west-1", "MINIO_DOMAIN": "duckdb-minio.com"},
        command="server /data --console-address :9001",
        hosts=("duckdb-minio.com",),
        volumes=("/data", "/root/.minio"),
        init="""
            connect
            for user in minio_duckdb_user minio_duckdb_user_2; do
                mc admin user add s3 $user ${user}_password
                mc admin user list s3
                mc admin user info s3 $user
                mc admin policy attach s3 readwrite --user $user
            done
            for bucket in test-bucket test-bucket-2 test-bucket-public; do
                mc rb --force s3/$bucket || true
                mc mb s3/$bucket
                mc anonymous get s3/$bucket
            done
            mc anonymous set download s3/test-bucket-public
            mc cp /etc/os-release s3/test-bucket/presigned/file
            mc share download s3/test-bucket/presigned/file
        """,
        buckets=("test-bucket", "test-bucket-2", "test-bucket-public"),
        public="test-bucket-public",
        keys=("minio_duckdb_user", "minio_duckdb_user_password"),
        region="eu-west-1",
        is_virtual_hosted=True,
    ),
    "iceberg": Setup(
        source="apache/iceberg-python dev/docker-compose-integration.yml 029b5694",
        environment=root("admin", "password", MINIO_DOMAIN="minio"),
        command="server /data --console-address :9001",
        init="connect; mc mb s3/warehouse; mc anonymous set public s3/warehouse",
        buckets=("warehouse",),
        public="warehouse",
        is_virtual_hosted=True,
    ),
    "langfuse": Setup(
        source="langfuse/langfuse docker-compose.yml 00e73ad8",
        environment=root("minio", "miniosecret"),
        entrypoint="sh",
        command="-c 'mkdir -p /data/langfuse && minio server --address :9000 --console-address :9001 /data'",
        volumes=("/data",),
        health="mc ready local",
        buckets=("langfuse",),
        region="auto",
    ),
    "laravel-sail": Setup(
        source="laravel/sail stubs/minio.stub 0155a2b3",
        environment=root("sail", "password"),
        command="minio server /data/minio --console-address :8900",
        data="/data/minio",
        volumes=("/data/minio",),
        health=LIVE,
    ),
    "lightdash": Setup(
        source="lightdash/lightdash docker/init-minio.sh 796f46de",
        environment=root(MINIO_DEFAULT_BUCKETS="default"),
        entrypoint="sh",
        command="""-ec '
            minio server /data --console-address :9001 &
            until mc alias set local http://localhost:9000 $MINIO_ROOT_USER $MINIO_ROOT_PASSWORD; do sleep 1; done
            mc mb -p local/default
            mc ilm rule add --expire-days 1 local/default || echo no lifecycle rule
            echo "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>PUT</AllowedMethod>
                <AllowedHeader>*</AllowedHeader><ExposeHeader>ETag</ExposeHeader></CORSRule></CORSConfiguration>" > /tmp/cors.xml
            mc cors set local/default /tmp/cors.xml
            wait'""",
        buckets=("default",),
        logged="Set the CORS rules",
    ),
    "lobechat": Setup(
        source="lobehub/lobe-chat docker-compose/local/docker-compose.yml 02d3f9ca",
        environment=root(
            "YOUR_MINIO_USER",
            "YOUR_MINIO_PASSWORD",
            MINIO_API_CORS_ALLOW_ORIGIN="*",
            MINIO_LOBE_BUCKET="lobe",
            MINIO_PORT="9000",
        ),
        entrypoint="/bin/sh",
        command="""-c '
            minio server /etc/minio/data --address :9000 --console-address :9001 &
            until curl -s http://localhost:9000/minio/health/live; do sleep 1; done
            sleep 5
            mc alias set myminio http://localhost:9000 $MINIO_ROOT_USER $MINIO_ROOT_PASSWORD
            mc mb myminio/lobe
            wait'""",
        data="/etc/minio/data",
        volumes=("/etc/minio/data",),
        buckets=("lobe",),
        logged="Added alias myminio",
    ),
    "loki": Setup(
        source="grafana/loki examples/getting-started/docker-compose.yaml 126e6d38",
        environment=legacy(
            "loki", "supersecret", MINIO_PROMETHEUS_AUTH_TYPE="public", MINIO_UPDATE="off"
        ),
        entrypoint="sh",
        command="-euc 'mkdir -p /data/loki-data && mkdir -p /data/loki-ruler && minio server /data'",
        volumes=("/data",),
        health=LIVE,
        buckets=("loki-data", "loki-ruler"),
    ),
    "milvus": Setup(
        source="milvus-io/milvus deployments/docker/standalone/docker-compose.yml 03a35994",
        environment=legacy("minioadmin", "minioadmin"),
        command="minio server /minio_data",
        data="/minio_data",
        volumes=("/minio_data",),
        health=LIVE,
    ),
    "mimir": Setup(
        source="grafana/mimir docs/sources/mimir/get-started/play-with-grafana-mimir/docker-compose.yml 02cae93f",
        environment=root("mimir", "supersecret"),
        entrypoint="",
        command="sh -c 'mkdir -p /data/mimir && silo server --quiet /data'",
        volumes=("/data",),
        buckets=("mimir",),
    ),
    "minio-cluster": Setup(
        source="minio/minio docs/orchestration/docker-compose/docker-compose.yaml 002ddea9",
        environment=legacy("minio", "minio123"),
        command="server http://minio{1...4}/data{1...2}",
        hosts=("minio1", "minio2", "minio3", "minio4"),
        data="/data1",
        volumes=("/data1", "/data2"),
        health=LIVE,
    ),
    "neon": Setup(
        source="neondatabase/neon docker-compose/docker-compose.yml 02257558",
        environment=root("minio", "password"),
        command="server /data --address :9000 --console-address :9001",
        init="connect; mc mb s3/neon --region=eu-north-1",
        buckets=("neon",),
        region="eu-north-1",
    ),
    "outline": Setup(
        source="vicalloy/outline-docker-compose scripts/templates/docker-compose.yml 02ada97a",
        environment=legacy(MINIO_BROWSER="on", MINIO_HTTP_IP="localhost", MINIO_HTTP_PORT="19001"),
        command="minio server /minio_root",
        hosts=("wk-minio",),
        data="/minio_root",
        volumes=("/minio_root", "/root/.minio/certs"),
        init="connect; mc mb s3/outline-bucket; mc anonymous set download s3/outline-bucket",
        buckets=("outline-bucket",),
        public="outline-bucket",
    ),
    "plane": Setup(
        source="makeplane/plane docker-compose.yml 01a4dbdd",
        environment=root(),
        command="server /export --console-address :9090",
        hosts=("plane-minio",),
        data="/export",
        volumes=("/export",),
        # Not in the source, whose init container races with the server's start. MinIO also loses that race here.
        probe="curl $URL",
        init="mc alias set s3 $URL $ROOT $SECRET; mc mb s3/uploads; mc anonymous set download s3/uploads",
        buckets=("uploads",),
        public="uploads",
    ),
    "polaris": Setup(
        source="apache/polaris getting-started/minio/docker-compose.yml 5c328a7e",
        environment=root("minio_root", "m1n1opwd"),
        command="server /data --console-address :9001",
        health="curl http://127.0.0.1:9000/minio/health/live",
        init="mc alias set s3 $URL $ROOT $SECRET; mc mb s3/bucket123; mc ls s3",
        buckets=("bucket123",),
        region="us-west-2",
    ),
    "posthog": Setup(
        source="PostHog/posthog docker-compose.base.yml 0070176f",
        environment=root("object_storage_root_user", "object_storage_root_password"),
        entrypoint="sh",
        command="""-c 'mkdir -p /data/posthog /data/ducklake-dev /data/ai-blobs &&
            minio server --address :19000 --console-address :19001 /data'""",
        hosts=("objectstorage",),
        port=19000,
        buckets=("posthog", "ducklake-dev", "ai-blobs"),
    ),
    "ragflow": Setup(
        source="infiniflow/ragflow docker/docker-compose-base.yml 0041946e",
        environment=root(
            MINIO_USER="placeholder",
            MINIO_PASSWORD="placeholder-secret",
            MINIO_PORT="9000",
            MINIO_CONSOLE_PORT="9001",
        ),
        command="server --console-address :9001 /data",
        volumes=("/data",),
        health=LIVE,
    ),
    "supabase": Setup(
        source="supabase/supabase docker/docker-compose.s3.yml 005b695e",
        environment=root(),
        command="server --console-address :9001 /data",
        volumes=("/data",),
        health="mc ready local",
        init="mc alias set s3 $URL $ROOT $SECRET; mc mb --ignore-existing s3/storage",
        buckets=("storage",),
    ),
    # Kubernetes
    "airbyte": Setup(
        source="airbytehq/airbyte-platform charts/airbyte/templates/minio.yaml 083956c7",
        environment=root(),
        command="server /storage",
        hosts=("airbyte-minio-svc",),
        data="/storage",
        volumes=("/data",),  # not the data directory, in this version of the chart
        init="connect; mc mb --ignore-existing s3/state-storage; mc anonymous set public s3/state-storage",
        buckets=("state-storage",),
        public="state-storage",
    ),
    "argo-workflows": Setup(
        source="argoproj/argo-workflows manifests/quick-start/base/minio/minio-deploy.yaml 01291582",
        environment=legacy("admin", "password") | SERVICE_LINKS,
        entrypoint="minio",
        command="server --console-address :9001 /data",
        post_start="mkdir -p /data/my-bucket && mkdir -p /data/my-bucket-2 && mkdir -p /data/my-bucket-3",
        probe="curl -f $URL/minio/health/ready && curl -f $URL/minio/health/live",
        buckets=("my-bucket", "my-bucket-2", "my-bucket-3"),
    ),
    "kubeflow-pipelines": Setup(
        source="kubeflow/pipelines manifests/kustomize/third-party/minio/base/minio-deployment.yaml 01999b8f",
        environment=legacy(),
        command="server /data",
        user="1000:0",
        volumes=("/data",),
    ),
    "minio-chart": Setup(
        source="minio/minio helm/minio/templates/deployment.yaml 00aa9841",
        environment=root() | SERVICE_LINKS,
        entrypoint="/bin/sh",
        command="""-ce '/usr/bin/docker-entrypoint.sh minio -S /etc/minio/certs/ server \\
            --address :9000 --console-address :9001 /export'""",
        user="1000:1000",
        data="/export",
        volumes=("/export",),
        init="""
            connect
            mc admin user info s3 console || printf 'console\\nconsole123\\n' | mc admin user add s3
            mc admin policy attach s3 consoleAdmin --user=console
        """,
        keys=("console", "console123"),
    ),
    "velero": Setup(
        source="vmware-tanzu/velero examples/minio/00-minio-deployment.yaml 15454064",
        environment=legacy("minio", "minio123") | SERVICE_LINKS,
        command="server /storage",
        data="/storage",
        volumes=("/storage",),
        init="connect; mc mb -p s3/ark",  # the Job is restarted until it succeeds
        buckets=("ark",),
    ),
    # CI jobs and test libraries
    "clickhouse": Setup(
        source="ClickHouse/ClickHouse ci/jobs/scripts/functional_tests/setup_minio.sh 022a8859",
        environment=root("clickhouse", "clickhouse"),
        command="sh -ec 'mkdir -p ./minio_data; minio --version; minio server --address :11111 ./minio_data'",
        port=11111,
        data="/minio_data",
        probe="curl --silent --verbose $URL 2>&1 | grep AccessDenied",
        init="""
            mc alias set s3 $URL $ROOT $SECRET
            mc admin user add s3 test testtest
            mc admin policy attach s3 readwrite --user=test
            mc mb --ignore-existing s3/test
            mc anonymous set public s3/test
            mc cp --recursive /usr/share/common-licenses/ s3/test/
        """,
        buckets=("test",),
        public="test",
        keys=("test", "testtest"),
    ),
    "gitea": Setup(
        source="go-gitea/gitea .github/workflows/pull-db-tests.yml 052bc4b4",
        environment=root("123456", "12345678"),
        data="/bitnami/minio/data",
    ),
    "nextcloud": Setup(
        source="nextcloud/server .github/workflows/object-storage-s3.yml 008257ad",
        environment=root("nextcloud", "cGxhY2Vob2xkZXI=", MINIO_DEFAULT_BUCKETS="nextcloud"),
        data="/bitnami/minio/data",
        probe="curl -f -m 1 $URL/minio/health/ready",
        buckets=("nextcloud",),
    ),
    "testcontainers-java": Setup(
        source="testcontainers/testcontainers-java modules/minio/src/main/java/org/testcontainers/containers/"
        "MinIOContainer.java 1c4e6217",
        command="server --console-address :9001 /data",
        keys=("minioadmin", "minioadmin"),
        logged="Status:         1 Online, 0 Offline.",
    ),
    "trino": Setup(
        source="trinodb/trino testing/trino-testing-containers/src/main/java/io/trino/testing/containers/Minio.java 2768a3c6",
        environment=legacy("accesskey", "secretkey"),
        command="server --address 0.0.0.0:4566 --console-address 0.0.0.0:4567 /data",
        port=4566,
    ),
}
