"""A quick check of a container image with Docker or Podman: it becomes healthy, returns an object and stops cleanly.

python3 tools/image_smoke.py ENGINE IMAGE
"""

from __future__ import annotations

import subprocess
import sys

KEYS = ("--env=OBJSTORE_ROOT_ACCESS_KEY=smoke", "--env=OBJSTORE_ROOT_SECRET_KEY=smoke-secret")
REQUESTS = """
    timeout 120 sh -c 'until objstore-healthcheck > /dev/null 2>&1; do sleep 0.5; done'
    s3() {
        curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user smoke:smoke-secret \
            --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@"
    }
    head -c 3000000 /dev/urandom > /tmp/object
    s3 --request PUT http://127.0.0.1:9000/smoke
    s3 --upload-file /tmp/object http://127.0.0.1:9000/smoke/object
    s3 http://127.0.0.1:9000/smoke/object | cmp - /tmp/object
    objstore-node --version
"""


def main(engine: str, image: str) -> None:
    def call(*words: str) -> str:
        return subprocess.check_output([engine, *words], text=True).strip()

    options = ("--detach", "--pull=never", "--network=none", "--no-healthcheck", *KEYS)
    container = call("run", *options, image, "serve", "/data")
    try:
        version = call("exec", container, "sh", "-euc", REQUESTS)
        call("stop", "-t", "60", container)
        if (code := call("wait", container)) != "0":
            sys.exit(f"image-smoke: the server exited with {code}")
    except BaseException:
        subprocess.run([engine, "logs", container], check=False)
        raise
    finally:
        call("rm", "--force", container)
    print(f"image-smoke: {image} serves with {engine} ({version})")


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"image-smoke: {error}")
