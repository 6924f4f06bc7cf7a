"""The image with Docker's `--read-only`, which mounts no /tmp, and a user that has no name, no home and not group 0."""

from __future__ import annotations

import os
import uuid

import pytest

from objstore.cluster.peers.secret import new_secret
from tests.deploy.containers import Containers, built_image, logs, podman, wait_until_healthy
from tests.deploy.example_setup import EXAMPLE

pytestmark = pytest.mark.system

RESTRICTED = [
    *("--user=1000:1000", "--passwd=false", "--env=HOME=/", "--cap-drop=all", "--network=none"),
    *("--read-only", "--read-only-tmpfs=false"),
    *("--env=OBJSTORE_ROOT_ACCESS_KEY=admin", "--env=OBJSTORE_ROOT_SECRET_KEY=admin-secret"),
]
HELPERS = """
    s3() { curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 --user admin:admin-secret "$@"; }
    fails() { text=$1; shift; if said=$("$@" 2>&1); then exit 1; fi; echo "$said"; echo "$said" | grep -e "$text"; }
    serve() { objstore-node serve --workers 1 "$@" & until objstore-healthcheck; do kill -0 $!; sleep 0.5; done; }
    stop() { kill $!; wait $!; }
"""


@pytest.fixture
def volume():
    built_image()
    name = f"objstore-test-{uuid.uuid4().hex[:12]}"
    yield name
    podman("volume", "rm", "--force", name)


def run_script(script: str, *options: str) -> None:
    options = (*RESTRICTED, "--rm", "--timeout=280", *options)
    podman("run", *options, built_image(), "sh", "-euxc", HELPERS + script)


def test_the_commands_work_on_a_new_volume_or_say_what_they_need(volume) -> None:
    script = """
        serve /data/source --address :9100 --console-address :9101 --bucket box
        s3 -X PUT -d kept http://localhost:9100/box/key
        objstore-node backup /data/source --to /data/backups
        stop
        objstore-node check /data/source
        objstore-node restore /data/backups/*/ --to /data/restored
        objstore-node setup check /setup.toml

        objstore-node serve /data/restored --workers 1 --address :9100 --console-address :9101 &
        until objstore-node healthcheck --url http://localhost:9100; do kill -0 $!; sleep 0.5; done
        objstore-node serve /data/a /data/b --workers 1 &
        until objstore-node healthcheck; do kill -0 $!; sleep 0.5; done
        export SOURCE_ACCESS_KEY=admin SOURCE_SECRET_KEY=admin-secret
        copy='objstore-node import http://localhost:9100 --to http://localhost:9000'
        fails --journal $copy
        fails --journal env -u HOME $copy
        $copy --dry-run
        $copy --journal /data/journal.db
        test "$(s3 http://localhost:9000/box/key)" = kept

        fails '--tmpfs /tmp' objstore-node serve --throwaway --address :9200 --console-address :9201
        fails '--tmpfs /tmp' objstore-node serve --dev --address 127.0.0.1:9200 --console-address 127.0.0.1:9201
    """
    run_script(script, f"--volume={volume}:/data", f"--volume={EXAMPLE}:/setup.toml:ro")


@pytest.mark.usefixtures("own_cluster")
def test_a_new_cluster_node_starts_in_its_data_directory(volume, tmp_path) -> None:
    """Python takes the working directory for temporary files if there is no other."""
    options = [*RESTRICTED, f"--volume={volume}:/data", "--workdir=/data"]
    (secret := tmp_path / "cluster.key").write_text(new_secret(os.urandom(32)).text)
    secret.chmod(0o600)
    os.chown(secret, 1000, 1000)
    options += [
        f"--volume={secret}:/cluster.key:ro",
        "--env=OBJSTORE_CLUSTER_SECRET_FILE=/cluster.key",
    ]
    options += [f"--env=OBJSTORE_{name}=127.0.0.1:9002" for name in ("JOIN", "PEER_ADDRESS")]
    with Containers() as containers:
        node = containers.start(built_image(), "serve", "/data", "--workers=1", options=options)
        wait_until_healthy(node)
        assert "Traceback" not in logs(node)
        assert "scratch" not in podman("exec", node, "ls", "-a", "/data").stdout


def test_drives_below_data_serve_once_they_belong_to_the_user(tmp_path) -> None:
    drives = [tmp_path / name for name in "ab"]
    mounts = [f"--volume={drive}:/data/{drive.name}" for drive in drives]
    for drive in drives:
        drive.mkdir(0o755)
    run_script("fails 'chown 1000' objstore-node serve /data/a /data/b", *mounts)
    for drive in drives:
        os.chown(drive, 1000, 1000)
    run_script("serve /data/a /data/b; s3 -X PUT http://localhost:9000/box; stop", *mounts)


@pytest.mark.parametrize(("user", "has_note"), [("0:0", True), ("1026:100", False)])
def test_the_variables_of_nas_templates_get_a_note(user, has_note) -> None:
    options = ["--rm", "--network=none", f"--user={user}", "--env=PUID=1026", "--env=PGID=100"]
    said = podman("run", *options, built_image(), "true").stdout
    assert ("--user 1026:100" in said) == has_note
