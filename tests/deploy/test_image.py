"""The container image: a locked-down container, the entry point, and the `mc` stand-in."""

from __future__ import annotations

import hashlib
import json
import os

import pytest

from tests.deploy.containers import (
    Containers,
    Network,
    built_image,
    exit_code,
    logs,
    podman,
    wait_until_healthy,
)
from tests.deploy.example_setup import EXAMPLE, SECRETS, check_example
from tests.deploy.service_network import ServiceNetwork
from tests.kit.clients.certificates import make_certificates

pytestmark = pytest.mark.system

KEYS = ["--env=OBJSTORE_ROOT_ACCESS_KEY=admin", "--env=OBJSTORE_ROOT_SECRET_KEY=admin-secret"]
URL = "http://localhost:9100"


def test_variables_alone_start_a_throwaway_server_with_a_setup_file(tmp_path) -> None:
    image = built_image()
    variables = SECRETS | {"OBJSTORE_THROWAWAY": "true", "OBJSTORE_SETUP_FILE": "/setup.toml"}
    with ServiceNetwork(tmp_path, 1) as network, Containers() as containers:
        host, options = network.attach("s3")
        options += [f"--env={name}={value}" for name, value in variables.items()]
        server = containers.start(image, options=[*options, f"--volume={EXAMPLE}:/setup.toml:ro"])
        wait_until_healthy(server)
        check_example(network, url := f"http://{network.address(host)}:9000")
        assert network.s3(f"{url}/uploads/key", keys=("test", "test")) == b"content"
        assert "THROWAWAY" in logs(server)


def test_a_locked_down_container_serves_and_keeps_its_data(tmp_path) -> None:
    """An arbitrary user, a read-only root and no capabilities, on a port that the health check has to find."""
    image = built_image()
    content = os.urandom(20_000_000)
    (tmp_path / "upload").write_bytes(content)
    (tmp_path / "upload").chmod(0o644)
    volume = f"objstore-test-{os.getpid()}"
    with Network() as network, Containers() as containers:
        containers.callback(podman, "volume", "rm", "--force", volume)
        options = [*network.options(), *KEYS, "--user=123456", "--cap-drop=all", "--read-only"]
        options += ["--read-only-tmpfs=false", "--security-opt=no-new-privileges"]
        options += [f"--volume={volume}:/data", f"--volume={tmp_path}/upload:/upload:ro"]
        command = ["serve", "/data", "--address", ":9100", "--workers", "2"]
        first = containers.start(image, *command, options=options)
        wait_until_healthy(first)
        assert "admin-secret" not in logs(first)
        use_the_stand_in(first)
        podman("exec", first, "curl", "-fsS", "-T", "/upload", f"{URL}/open/large")
        podman("exec", first, "curl", "-fsS", f"http://{network.address()}:9001/")
        podman("stop", "--time=120", first)
        assert exit_code(first) == 0, logs(first)

        second = containers.start(image, *command, options=options)
        wait_until_healthy(second)
        digest = podman("exec", second, "sh", "-c", f"curl -fsS {URL}/open/large | sha256sum")
        assert digest.stdout.startswith(hashlib.sha256(content).hexdigest())


def use_the_stand_in(container: str) -> None:
    """Create the public bucket `open`, and check each command of the stand-in by its effect."""
    script = f"""
        status() {{ curl -s -o /dev/null -w '%{{http_code}}' "$@"; }}
        fails() {{ word=$1; shift; if said=$("$@" 2>&1); then exit 1; fi; echo "$said" | grep "$word"; }}
        fails SignatureDoesNotMatch mc alias set s3 {URL} admin wrong-secret
        fails 'unknown alias' mc mb s3/open
        mc alias set s3 {URL} admin admin-secret
        mc ready s3
        mc mb --with-versioning s3/open
        MC_HOST_other=http://admin:admin-secret@localhost:9100 mc mb -p --region eu-north-1 other/open other/closed
        fails InvalidBucketName mc mb s3/A_B
        fails stand-in mc admin info s3
        mc mb --with-lock s3/locked
        test "$(status {URL}/closed)" = 403
        mc anonymous set download s3/closed
        test "$(status {URL}/closed)" = 200
        test "$(status -X PUT -d text {URL}/closed/key)" = 403
        mc anonymous set none s3/closed
        test "$(status {URL}/closed)" = 403
        mc anonymous set public s3/open
        rule='<AllowedOrigin>*</AllowedOrigin><AllowedMethod>PUT</AllowedMethod>'
        echo "<CORSConfiguration><CORSRule>$rule</CORSRule></CORSConfiguration>" | mc cors set s3/open -
        curl -fsSi -X PUT -d text -H 'Origin: http://app' {URL}/open/key > /dev/shm/response
        grep -i '^access-control-allow-origin' /dev/shm/response
        grep -i '^x-amz-version-id' /dev/shm/response
    """
    podman("exec", container, "sh", "-euxc", script)


def test_the_image_has_its_programs_and_nothing_of_the_build() -> None:
    image = built_image()
    (details,) = json.loads(podman("image", "inspect", image).stdout)
    assert not details["Config"].get("Volumes")
    assert "objstore-healthcheck" in json.dumps(details)
    script = """
        etcd --version
        /usr/lib/objstore/bin/python -c "import ldap3, opentelemetry.exporter.otlp.proto.http.trace_exporter"
        docker-entrypoint.sh version | grep objstore
        test ! -e /etc/xdg/pip -a ! -e /source -a ! -e /builder
        test -z "$(find /usr/lib/objstore/lib -name '*.py' -printf '%h\\n' | sort -u | while read -r folder; do
            test -d "$folder/__pycache__" || echo "$folder"; done)"
        # The entry point prefers a program to an objstore-node command of the same name. Only `minio` is both.
        for name in $(objstore-node --help | sed -n '/^Run:/,$s/^  \\([a-z-]*\\)  .*/\\1/p'); do
            if test "$name" != minio && command -v "$name"; then exit 1; fi
        done
        test "$name"
        objstore-healthcheck | grep 'no objstore server'
    """
    podman("run", "--rm", "--network=none", image, "sh", "-euxc", script)


def test_the_default_command_serves_tls_from_the_certificate_directory_of_minio(tmp_path) -> None:
    """The health check has to find the scheme and the port. The variables' file names the data directory."""
    (tmp_path / "store").mkdir()
    (tmp_path / "env").write_text("MINIO_ADDRESS=:9443\nMINIO_VOLUMES=/store\n")
    tls = make_certificates(tmp_path)
    options = ["--network=none", "--env=MINIO_CONFIG_ENV_FILE=/etc/config.env", *KEYS]
    options += [f"--volume={tmp_path}/env:/etc/config.env", f"--volume={tmp_path}/store:/store"]
    options += [f"--volume={tls.cert}:/root/.minio/certs/public.crt:ro"]
    options += [f"--volume={tls.key}:/root/.minio/certs/private.key:ro"]
    with Containers() as containers:
        server = containers.start(built_image(), options=options)
        wait_until_healthy(server)
        podman("healthcheck", "run", server)
        assert "https://127.0.0.1:9443" in podman("exec", server, "objstore-healthcheck").stdout
        alias = ["mc", "alias", "set", "local", "https://localhost:9443", "admin", "admin-secret"]
        assert "CERTIFICATE_VERIFY_FAILED" in podman("exec", server, *alias, check=False).stdout
        podman("exec", server, *alias, "--insecure")
        podman("exec", server, "mc", "ready", "local", "--insecure")
        assert "TEMPORARY" not in logs(server)
        assert list((tmp_path / "store").iterdir())


@pytest.mark.parametrize(
    ("options", "command", "cause"),
    [
        ([], "minio server --no-such-flag /export", "--no-such-flag"),
        (["--user=1234:1234"], "server /export", "/export"),
        ([], "serve /export minio server /data", "minio"),
    ],
)
def test_a_bad_start_names_the_cause_and_formats_nothing(options, command, cause, tmp_path) -> None:
    options = ["--rm", "--network=none", "--timeout=120", f"--volume={tmp_path}:/export", *options]
    done = podman("run", *options, built_image(), *command.split(), check=False)
    assert done.returncode == 2, done.stdout
    assert cause in done.stdout
    assert not list(tmp_path.iterdir())
