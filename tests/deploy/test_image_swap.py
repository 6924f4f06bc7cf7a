"""The container image in place of MinIO's, on a volume that belongs to MinIO's user."""

from __future__ import annotations

import os

import pytest

from objstore.config.volumes import STORE_NAME
from tests.deploy.containers import Containers, built_image, logs, podman, wait_until_healthy
from tests.needs import program, require
from tests.tiers import extended

pytestmark = pytest.mark.system

URL = "http://localhost:9000"
CURL = ["curl", "-fsS", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "admin:admin-secret"]
VARIABLES = ("ROOT_USER=admin", "ROOT_PASSWORD=admin-secret", "BROWSER=off", "UPDATE=off")
LOCKED_DOWN = ["--user=1000:1000", "--cap-drop=all", "--read-only", "--read-only-tmpfs=false"]


def old_files(volume):
    """A change of a file's content, owner or mode changes its ctime."""
    return {one: one.stat().st_ctime_ns for one in volume.rglob("*") if STORE_NAME not in one.parts}


@pytest.mark.parametrize(
    ("owner", "path", "more"),
    [
        (1001, "/bitnami/minio/data", []),
        extended(0, "/data", []),
        extended(1000, "/data", LOCKED_DOWN),
    ],
)
def test_the_image_takes_over_a_volume_and_gives_it_back(owner, path, more, tmp_path) -> None:
    require("minio")
    image = built_image()
    os.chown(tmp_path, owner, owner)
    common = ["--network=none", f"--volume={tmp_path}:{path}"]
    common += [f"--env=MINIO_{variable}" for variable in VARIABLES]
    as_minio = [f"--user={owner}:{owner}", f"--volume={program('minio')}:/opt/minio:ro"]
    with Containers() as containers:

        def start_minio() -> str:
            command = ["/opt/minio", "server", path, "--certs-dir=/dev/shm"]
            name = containers.start(
                image, *command, options=[*common, *as_minio, "--env=HOME=/dev/shm"]
            )
            wait_until_healthy(name, [*CURL, f"{URL}/"])
            return name

        old = start_minio()
        podman("exec", old, *CURL, "-X", "PUT", f"{URL}/box")
        podman("exec", old, *CURL, "-X", "PUT", "-d", "kept", f"{URL}/box/key")
        podman("stop", "--time=0", old)
        files = old_files(tmp_path)

        review = ["run", "--rm", *common, *LOCKED_DOWN, f"--user={owner}:{owner}", image]
        podman(*review, "review-minio", path)
        new = containers.start(image, options=[*common, *more, "--env=OBJSTORE_IMPORT_MINIO=true"])
        wait_until_healthy(new)
        assert podman("exec", new, *CURL, f"{URL}/box/key").stdout == "kept"
        assert "TEMPORARY" not in logs(new)
        podman("exec", new, "objstore-node", "cleanup-minio", path, "--dry-run")
        podman("stop", "--time=0", new)
        assert old_files(tmp_path) == files

        old = start_minio()
        assert podman("exec", old, *CURL, f"{URL}/").stdout.count("<Bucket>") == 1
        assert podman("exec", old, *CURL, f"{URL}/box/key").stdout == "kept"
