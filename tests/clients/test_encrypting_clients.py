"""Server-side encryption with `mc`, over TLS."""

from __future__ import annotations

import os
import shlex
import subprocess

import pytest

from objstore.testing import S3Server
from tests import needs
from tests.kit.clients.certificates import make_certificates
from tests.kit.machines.plaintext import files_with


@pytest.mark.system
def test_mc(tmp_path):
    needs.require("mc")
    marker = b"sixteen bytes..."
    body = marker * (17 * 2**16)  # mc uploads more than 16 MiB in parts
    (tmp_path / "large").write_bytes(body)
    (tmp_path / "small").write_bytes(marker)
    tls = make_certificates(tmp_path)
    with S3Server(buckets="box", tls=tls, arguments=("--kms-key", "app"), syncs=False) as server:
        url = server.endpoint_url.replace("://", f"://{server.access_key}:{server.secret_key}@")
        environment = {"HOME": str(tmp_path), "MC_UPDATE": "off", "MC_HOST_s": url}
        environment["SSL_CERT_FILE"] = str(tls.authority)

        def mc(line, *, fails=False):
            command = [needs.program("mc"), *shlex.split(line)]
            done = subprocess.run(
                command,
                cwd=tmp_path,
                env=environment,
                capture_output=True,
                timeout=120,
                check=False,
            )
            assert bool(done.returncode) == fails, (line, done.stderr)
            return done.stdout

        customer = f"--enc-c s/box/c={os.urandom(32).hex()}"
        mc(f"cp {customer} large s/box/c")
        mc("cat s/box/c", fails=True)
        assert mc(f"cat {customer} s/box/c") == body
        mc("cp --enc-s3 s/box small s/box/s3")
        mc("cp --enc-kms s/box=app large s/box/kms")
        assert mc("cat s/box/s3 s/box/kms") == marker + body
        assert b"SSE-KMS" in mc("stat s/box/kms")

        mc("encrypt set sse-kms app s/box")
        assert b"app" in mc("encrypt info s/box")
        mc("encrypt set sse-s3 s/box")
        mc("cp small s/box/default")
        assert b"SSE-S3" in mc("stat s/box/default")
        mc("encrypt clear s/box")
        mc("encrypt info s/box", fails=True)
        assert not files_with(server.directories[0], marker)
