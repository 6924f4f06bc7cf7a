"""The screenshots of the web console in docs/images/: `make pictures`.

They show real servers with real objects and traffic. The only adjustment is that the metrics history takes a sample every few
seconds instead of every minute, so that the charts fill within a run.
"""

from __future__ import annotations

import math
import os
import random
import shutil
import struct
import sys
import time
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from objstore.cluster.peers.secret import new_secret
from objstore.model.limits import KIB, MIB
from objstore.testing import S3Server
from objstore.testing.ports import free_port
from tests.kit.clients.bucket_replication import admin
from tests.kit.fakes.peer_nodes import silent_address
from tests.kit.machines.etcd_process import find_etcd
from tests.kit.machines.warm_server import WarmServer
from tests.needs import BROWSERS, PLAYWRIGHT, ROOT

FOLDER = Path("/tmp/objstore-pictures")
"""Pages show where drives are: a short name."""
IMAGES = ROOT / "docs" / "images"
WIDTH = 1280
Picture = tuple[str, str, str, str, int]
"""File name, color scheme, route, a text that appears when the page is ready, and height."""
OF_A_STORE: tuple[Picture, ...] = (
    ("console-overview.png", "light", "#/overview", "Total on the drives", 900),
    ("console-objects.png", "light", "#/browse/photos", "hills.png", 800),
    ("console-object.png", "dark", "#/object/photos/hills.png", "Dolomites", 800),
)
OF_A_CLUSTER: tuple[Picture, ...] = (
    ("console-nodes.png", "dark", "#/cluster", "Without losing data", 920),
)
DRIVES = 6
DATASETS = (
    ("db-backups", "postgres/base-{:04}.tar.zst", 96 * MIB, 6),
    ("ml-models", "checkpoints/step-{:05}.safetensors", 64 * MIB, 6),
    ("analytics", "events/part-{:05}.parquet", 4 * MIB, 90),
    ("build-cache", "objects/{:06}.bin", 600 * KIB, 420),
)
"""Bucket, key pattern, object size and count."""
SAMPLE_S, TRAFFIC_S = 3, 66
FAST_HISTORY = {
    "objstore.jobs.monitoring.metrics_history.History.interval_s": SAMPLE_S,
    "objstore.jobs.monitoring.metrics_history.History.first_delay_s": SAMPLE_S,
    "objstore.admin.store.metrics_history.MINUTE_S": SAMPLE_S,
}
Served = tuple[S3Server, str]
"""A server, and the address of its console."""
NODES = ("127.0.0.1", "127.0.0.2", "127.0.0.3")


def main() -> int:
    """Serve a store and a cluster with something in them, and photograph their pages."""
    program = next(filter(None, map(shutil.which, BROWSERS)), None)
    if program is None or not PLAYWRIGHT.is_dir() or find_etcd() is None:
        print("pictures: needs chromium, `make clients` and `make etcd`")
        return 1
    sys.path.append(str(PLAYWRIGHT))
    from playwright.sync_api import sync_playwright  # noqa: PLC0415 - of another environment

    flags = ["--disable-background-networking", *(["--no-sandbox"] if os.geteuid() == 0 else [])]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=flags)
        for serve, pictures in ((a_store, OF_A_STORE), (a_cluster, OF_A_CLUSTER)):
            shutil.rmtree(FOLDER, ignore_errors=True)
            FOLDER.mkdir()
            with serve(FOLDER) as served:
                fill(served[0].client())
                for picture in pictures:
                    take(browser, *served, picture)
            shutil.rmtree(FOLDER)
        browser.close()
    return 0


@contextmanager
def a_store(folder: Path) -> Iterator[Served]:
    """Give a server with several drives, and the address of its console."""
    console = f"127.0.0.1:{free_port()}"
    drives = [folder / f"disk{number}" for number in range(1, DRIVES + 1)]
    environment = {"OBJSTORE_CONSOLE_ADDRESS": console}
    with WarmServer(drives, environment=environment, tuned=FAST_HISTORY) as server:
        store_datasets(server)
        send_traffic(server.client())
        yield server, f"http://{console}/"


@contextmanager
def a_cluster(folder: Path) -> Iterator[Served]:
    """Give a node of a cluster, and the address of its console."""
    console = f"127.0.0.1:{free_port()}"
    secret = folder / "cluster.key"
    secret.write_text(new_secret(os.urandom(32)).text, encoding="ascii")
    secret.chmod(0o600)
    path = f"{(find_etcd() or folder).parent}:{os.environ['PATH']}"
    with ExitStack() as stack:
        peers = [stack.enter_context(silent_address(host)) for host in NODES]
        shared = ["--join", ",".join(peers), "--cluster-secret-file", str(secret)]
        servers = []
        for number, peer in enumerate(peers, 1):
            drives = [folder / f"node{number}" / name for name in ("disk1", "disk2")]
            options = ["--peer-address", peer, *shared]
            if number == 1:
                options += ["--console-address", console]
            servers.append(WarmServer(drives, arguments=options, environment={"PATH": path}))
            stack.callback(servers[-1].close)
        with ThreadPoolExecutor(len(servers)) as pool:
            list(pool.map(WarmServer.start, servers))
        yield servers[0], f"http://{console}/"


def take(browser: Any, server: S3Server, address: str, picture: Picture) -> None:
    """Sign in and photograph one page."""
    name, scheme, place, text, height = picture
    size = {"width": WIDTH, "height": height}
    page = browser.new_page(viewport=size, color_scheme=scheme, locale="en-GB")
    page.goto(address + place)
    page.get_by_label("Access key").fill(server.access_key)
    page.get_by_label("Secret key").fill(server.secret_key)
    page.get_by_role("button", name="Sign in").click()
    page.get_by_text(text, exact=True).wait_for()
    page.locator("[aria-busy=true]").first.wait_for(state="detached")
    page.mouse.move(0, 0)
    page.wait_for_load_state("networkidle")
    page.screenshot(path=IMAGES / name)
    page.close()


def store_datasets(server: S3Server) -> None:
    s3 = server.client()
    for bucket, pattern, size, count in DATASETS:
        s3.create_bucket(Bucket=bucket)
        body = os.urandom(size)
        for number in range(count):
            s3.put_object(Bucket=bucket, Key=pattern.format(number), Body=body)
    admin(server, "buckets/analytics/snapshots", {"name": "before-backfill"})


def send_traffic(s3: Any) -> None:
    """Read and write the build cache at a rate that rises and falls."""
    bucket, pattern, size, count = DATASETS[-1]
    choices, body, start = random.Random(1), os.urandom(size), time.monotonic()
    while (elapsed := time.monotonic() - start) < TRAFFIC_S:
        key = pattern.format(choices.randrange(count))
        if choices.random() < 0.2:
            s3.put_object(Bucket=bucket, Key=key, Body=body)
        else:
            s3.get_object(Bucket=bucket, Key=key)["Body"].read()
        time.sleep(0.012 * (1 + math.sin(elapsed / 6)))


def fill(s3: Any) -> None:
    """Store what a photographer would."""
    s3.create_bucket(Bucket="photos")
    status = {"Status": "Enabled"}
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration=status)
    picture = landscape(480, 300)
    metadata = {"camera": "X-100", "place": "Dolomites"}
    for key in (
        "2024/a.png",
        "2025/a.png",
        "2026/a.png",
        "lake at dawn.png",
        "map.png",
        "hills.png",
    ):
        more = {"Metadata": metadata, "Tagging": "album=alps"}
        s3.put_object(Bucket="photos", Key=key, Body=picture, ContentType="image/png", **more)
    s3.put_object(Bucket="photos", Key="notes.txt", Body=b"Leave at five.\n" * 90)
    s3.put_object(Bucket="photos", Key="hills.png", Body=picture, ContentType="image/png", **more)


def landscape(width: int, height: int) -> bytes:
    """Return a PNG of hills under an evening sky."""

    def colour(x: float, y: float) -> tuple[int, int, int]:
        if y > 0.62 + 0.1 * math.sin(5 * x + 1) + 0.05 * math.sin(13 * x):
            return 38, 104 - int(30 * y), 66
        if y > 0.48 + 0.08 * math.sin(3 * x + 2):
            return 94, 141, 130
        return int(250 - 60 * y), int(214 - 20 * y), int(180 + 60 * y)

    rows = (
        b"\0" + b"".join(bytes(colour(x / width, y / height)) for x in range(width))
        for y in range(height)
    )
    head = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    chunks = ((b"IHDR", head), (b"IDAT", zlib.compress(b"".join(rows))), (b"IEND", b""))
    written = (
        struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))
        for kind, data in chunks
    )
    return b"\x89PNG\r\n\x1a\n" + b"".join(written)


if __name__ == "__main__":
    sys.exit(main())
