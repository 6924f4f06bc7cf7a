"""Faults of one directory under load: every client is served without errors while the fault lasts.

Each directory is its own ext4 filesystem, and the kernel injects the faults. They hit the leader of the bucket, the first
directory, and one that holds only shards; with three directories, also a follower. benchmarks/drive_fault_bench.py measures the
pauses.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import subprocess
import sys
import threading
import time
from contextlib import contextmanager

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.integrity.store_check import check_store
from objstore.storage.layout import read_identity
from tests.kit.catalogues.replica_directories import roles_of
from tests.kit.machines.layouts import QUICK
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.warm_server import NO_RETRY_TIMEOUT, WarmServer
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.system

BUCKET = "faults"
COUNT = 6
RESERVE_BYTES = 16 << 20
CLIENTS = 3
TURN_S = 0.04
"""A client rests so long after each request: the test is about faults, not about load."""


class Load:
    """Clients that write, overwrite, delete and read back, each its own keys, and remember what was acknowledged."""

    def __init__(self, server, seed=1):
        self.server = server
        self.expected = {}
        self.errors = []
        self.wrong = []
        self.slowest_s = {"write": 0.0, "read": 0.0}
        self._done = [0] * CLIENTS
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(number, seed)) for number in range(CLIENTS)
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def reach(self, count):
        """Wait until each client has had its share of `count` more responses, so that none of them can be blocked."""
        goals = [done + count // CLIENTS for done in self._done]
        wait_until(
            lambda: all(done >= goal for done, goal in zip(self._done, goals, strict=True)),
            lambda: f"{self._done} {self.errors[-3:]}\n{told(self.server)}",
        )

    def _run(self, number, seed):
        rng = random.Random(seed * 1000 + number)
        client = client_of(self.server)
        while not self._stop.is_set():
            key = f"c{number}/{rng.randrange(40):03d}"
            body = rng.randbytes(rng.choice((20, 3_000, 60_000)))
            choice, started = rng.random(), time.monotonic()
            try:
                self._request(client, choice, key, body)
            except Exception as error:  # noqa: BLE001 - whatever a client sees is judged at the end
                self.errors.append(f"{key}: {error!r}")
                self.expected.pop(key, None)
            kind = "write" if choice < 0.6 else "read"
            self.slowest_s[kind] = max(self.slowest_s[kind], time.monotonic() - started)
            self._done[number] += 1
            self._stop.wait(TURN_S)

    def _request(self, client, choice, key, body):
        if choice < 0.5:
            client.put_object(Bucket=BUCKET, Key=key, Body=body)
            self.expected[key] = body
        elif choice < 0.6:
            client.delete_object(Bucket=BUCKET, Key=key)
            self.expected[key] = None
        elif key in self.expected:
            found = read(client, key)
            if found != self.expected[key]:
                self.wrong.append(key)


def client_of(server):
    """A client that shows every fault: it never tries again by itself."""
    config = Config(retries={"max_attempts": 0}, read_timeout=TIMEOUT_S)
    return server.client(config=config)


def read(client, key):
    try:
        return client.get_object(Bucket=BUCKET, Key=key)["Body"].read()
    except client.exceptions.NoSuchKey:
        return None


def check_all(server, expected):
    """Every acknowledged write is there, LIST is exactly the set of them."""
    client = client_of(server)
    for key, body in expected.items():
        assert read(client, key) == body, key
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
    listed = {item["Key"] for page in pages for item in page.get("Contents", [])}
    assert listed == {key for key, body in expected.items() if body is not None}


def metric(server, name):
    for line in server.get("/_/metrics")[1].decode().splitlines():
        if line.startswith(f"{name} "):
            return float(line.split()[1])
    raise AssertionError(f"no metric {name}")


def told(server):
    """What the server said of anything but requests."""
    lines = server.log_path.read_text().splitlines()
    return "\n".join(line for line in lines if "request" not in line)


def wait_until_whole(server, directory):
    """Wait until the directory is a drive again, and its replicas are where the ring wants them."""
    kinds = ("objstore_metadata_partitions_to_align", "objstore_metadata_replicas_offline")
    identity = directory / "objstore-drive.json"
    wait_until(
        lambda: identity.exists() and not any(metric(server, kind) for kind in kinds),
        lambda: f"{directory} did not come back\n{told(server)}",
    )


def wait_until_it_goes_on(server):
    """Wait until no drive is suspended."""
    wait_until(
        lambda: told(server).count("drive_hangs") <= told(server).count("drive_goes_on"),
        lambda: told(server),
    )


def wait_until_returned(server, directory, *, after):
    """Wait until a drive has returned in a directory: what it should hold is copied from now on."""
    line = re.compile(rf"drive_returned +directory={re.escape(str(directory))} ")
    wait_until(lambda: line.search(told(server)[after:]), lambda: told(server), every_s=0.005)


def wait_until_renewed(server, directory, *, after):
    """Wait until a directory is a new drive, and holds all that it should.

    A rebuild that missed something begins again.
    """
    place = re.escape(str(directory))
    new_drive = rf"drive_returned +directory={place} drive=(\w+) was=(?!\1\b).*?rebuild_ended[^\n]* missed=0\b"
    wait_until(lambda: re.search(new_drive, told(server)[after:], re.DOTALL), lambda: told(server))


@contextmanager
def serving(drives, tuned=QUICK, **settings):
    environment = {
        "OBJSTORE_RESERVE_BYTES": str(RESERVE_BYTES),
        "OBJSTORE_TRASH_RETENTION_S": "2",
        **settings,
    }
    with WarmServer(
        drives.directories, buckets=[BUCKET], environment=environment, tuned=tuned
    ) as server:
        try:
            yield server
        finally:
            # A process does not end while it hangs in the kernel.
            drives.thaw_all()


def load_during(server, inject):
    """Return the load that ran while `inject(load)` made its faults. No request may fail or return wrong data."""
    with Load(server) as load:
        load.reach(60)
        inject(load)
    assert load.errors == []
    assert load.wrong == []
    return load


FAULTS = {
    "wiped": (LoopDrives.wipe, None),
    "full": (LoopDrives.fill, LoopDrives.make_room),
    "read-only": (LoopDrives.fail_read_only, LoopDrives.repair),
    "hanging": (LoopDrives.freeze, LoopDrives.thaw),
    "unmounted": (LoopDrives.unmount, LoopDrives.mount),
    "without its catalogue": (lambda drives, n: forget(drives.directories[n], "catalog"), None),
    "without its control store": (lambda drives, n: forget(drives.directories[n], "control"), None),
}
RENEWED = {"wiped", "read-only", "without its catalogue", "without its control store"}
LOAD = {"hanging": 120, "read-only": 100}
"""Requests while a drive fails, where 60 are over too soon to see all that happens."""


def some_of_six(directories, fault):
    """Return the numbers of the bucket's leader, of the first directory, and of one without a replica of the bucket.

    The last only where shards are lost: a database is copied anew in the same way wherever it was.
    """
    roles = roles_of(directories, BUCKET)
    others = () if fault.startswith("without") else roles.others[:1]
    return dict.fromkeys((roles.leader, 0, *others))


def fail_and_return(server, drives, load, fault, number):
    """Let one directory fail, mend it after so many requests, and wait until it is a drive like the others again."""
    fail, mend = FAULTS[fault]
    before = len(told(server))
    fail(drives, number)
    load.reach(LOAD.get(fault, 60))
    if mend is not None:
        mend(drives, number)
    directory = drives.directories[number]
    if fault in RENEWED:  # first: before the loss is noticed, everything looks whole
        wait_until_renewed(server, directory, after=before)
    wait_until_whole(server, directory)
    wait_until_it_goes_on(server)


def write_on(server, expected):
    """Write once all drives are back: a directory that holds none of these shards does not take part again.

    What was written before does not tell. A directory may have failed twice, and what it held may be overwritten since.
    """
    client = client_of(server)
    for number in range(30):
        key, body = f"afterwards/{number:03d}", random.Random(number).randbytes(60_000)
        client.put_object(Bucket=BUCKET, Key=key, Body=body)
        expected[key] = body


def check_copies(directories):
    """Replicas have the same state hash and the same rows, and every shard is in its place and whole."""
    results = []

    def is_whole():
        results.append(check_store(directories))
        return results[-1].is_whole and not results[-1].findings

    wait_until(is_whole, lambda: list(results[-1].lines()))
    assert all(checked.shards for checked in results[-1].directories), list(results[-1].lines())


def attempt(client, call):
    """Return the error code of a call, or "done"."""
    try:
        call()
    except client.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    return "done"


def put(client):
    client.put_object(Bucket=BUCKET, Key="k1", Body=bytes([1]) * 5_000)


def try_everything(client, keys, server):
    """Write, create buckets, delete."""
    puts = []

    def is_told():  # drives are looked at twice a second
        puts.append(attempt(client, lambda: put(client)))
        return puts[-1] == "InsufficientStorage"

    wait_until(is_told, lambda: told(server))
    puts += [attempt(client, lambda: put(client)) for _ in range(20)]
    buckets = [attempt(client, lambda: client.create_bucket(Bucket="another")) for _ in range(3)]
    deletes = [
        attempt(client, lambda key=key: client.delete_object(Bucket=BUCKET, Key=key))
        for key in keys
    ]
    return puts, buckets, deletes


TOLD_AT_ONCE = {"done", "InsufficientStorage", "ServiceUnavailable"}


def wait_until_written(client, server):
    """Wait until objects and buckets can be written again."""
    calls = (lambda: put(client), lambda: client.create_bucket(Bucket="other"))
    wait_until(
        lambda: {attempt(client, call) for call in calls} <= {"done", "BucketAlreadyOwnedByYou"},
        lambda: told(server),
    )


def take_kept_room(directory):
    """Take what the server keeps for when somebody else fills a drive."""
    for path in directory.glob("*-room"):
        os.truncate(path, 0)


OPENING = """
import sys
from pathlib import Path
import apsw
from objstore.sqlite.opening import open_writer
try:
    open_writer(Path(sys.argv[1]), application_id=7, cache_kib=1024)
except apsw.FullError:
    print("full")
"""


def forget(directory, name):
    (directory / f"{name}.sqlite").unlink()


@pytest.mark.parametrize(
    "fault",
    [
        fault if fault == "unmounted" else pytest.param(fault, marks=pytest.mark.extended)
        for fault in FAULTS
    ],
)
def test_any_directory_may_be(drives, fault):
    """One after the other, the leader's and the first included; each recovers before the next one fails. At full size."""

    def inject(load):
        for number in some_of_six(drives.directories, fault):
            fail_and_return(load.server, drives, load, fault, number)

    with serving(drives, tuned={}) as server:
        load = load_during(server, inject)
        write_on(server, load.expected)
        check_all(server, load.expected)
        check_copies(drives.directories)
        server.kill()
        server.start()
        check_all(server, load.expected)


@pytest.mark.parametrize(
    ("fault", "role"),
    [
        ("wiped", "leader"),
        ("full", "follower"),
        pytest.param("read-only", "follower", marks=pytest.mark.extended),
        ("hanging", "leader"),
    ],
)
@pytest.mark.usefixtures("quick_layout")
def test_any_of_three_directories_may_be(three_drives, fault, role):
    """With three every one has a replica of everything and a shard of every block."""
    drives = three_drives

    def inject(load):
        roles = roles_of(drives.directories, BUCKET)
        number = roles.leader if role == "leader" else roles.followers[0]
        fail_and_return(load.server, drives, load, fault, number)

    with serving(drives) as server:
        load = load_during(server, inject)
        write_on(server, load.expected)
        check_all(server, load.expected)
        check_copies(drives.directories)


def are_noticed(server, directories):
    """Write something, because a drive that nobody writes to is not seen to fail; tell whether all are out of service."""
    with contextlib.suppress(ClientError):
        client_of(server).put_object(Bucket=BUCKET, Key="noticed", Body=bytes(200_000))
    lost = [line for line in told(server).splitlines() if "drive_lost" in line]
    return all(any(str(directory) in line for line in lost) for directory in directories)


@pytest.mark.usefixtures("quick_layout")
def test_two_filesystems_that_failed_are_used_again(drives):
    """Who is back first cannot be spared: better a copy that may lack its last entry than none. Both are renewed."""
    # With three catalog replicas, two drives are a quorum.
    with serving(drives, OBJSTORE_INITIAL_DRIVE_TOLERANCE="1") as server:
        client = client_of(server)
        bodies = {f"k{number}": bytes([number]) * 20_000 for number in range(40)}
        for key, body in bodies.items():
            client.put_object(Bucket=BUCKET, Key=key, Body=body)
        # Placement follows the random drive IDs, so two fixed directories may have no partition in common.
        pair = roles_of(drives.directories, BUCKET).followers
        failed = [drives.directories[number] for number in pair]
        assert len(pair) == 2
        before = [read_identity(directory).drive_id for directory in drives.directories]
        for number in pair:
            drives.fail_read_only(number)
        wait_until(lambda: are_noticed(server, failed), lambda: told(server))
        for number in pair:
            drives.repair(number)
        for number in pair:
            wait_until_renewed(server, drives.directories[number], after=0)
        assert any(f"drive={before[n]} was={before[n]}" in told(server) for n in pair)
        for number in pair:
            wait_until_whole(server, drives.directories[number])
        client.put_object(Bucket=BUCKET, Key="noticed", Body=b"x")
        bodies["noticed"] = b"x"
        after = [read_identity(directory).drive_id for directory in drives.directories]
        assert {number for number in range(COUNT) if after[number] != before[number]} == set(pair)
        check_all(server, bodies)
        write_on(server, bodies)
        check_copies(drives.directories)


@pytest.mark.usefixtures("quick_layout")
def test_the_process_may_be_killed_while_one_of_three_is_rebuilt(three_drives):
    """SIGKILL soon after the leader's directory was wiped, twice; it is filled after the start, and any other may go then."""
    drives = three_drives
    rng = random.Random(3)
    with serving(drives) as server:
        client = client_of(server)
        bodies = {f"k{number}": rng.randbytes(20_000 if number % 2 else 50) for number in range(60)}
        for key, body in bodies.items():
            client.put_object(Bucket=BUCKET, Key=key, Body=body)
        for _ in range(2):
            leader = roles_of(drives.directories, BUCKET).leader
            before = len(told(server))
            drives.wipe(leader)
            wait_until_returned(server, drives.directories[leader], after=before)
            server.kill()
            server.start()
            check_all(server, bodies)
            wait_until_whole(server, drives.directories[leader])
            check_copies(drives.directories)
        drives.wipe(roles_of(drives.directories, BUCKET).followers[0])
        check_all(server, bodies)


def test_full_drives_say_so_and_still_delete(drives):
    """Five of six at their reserve: small and large bodies get the error for it at once, deletes make room again."""
    with serving(drives) as server:
        client = client_of(server)
        for number in range(4):
            client.put_object(Bucket=BUCKET, Key=f"k{number}", Body=bytes(1000))
        for number in range(5):
            drives.fill(number, leaving_bytes=RESERVE_BYTES // 2)

        def small():
            client.put_object(Bucket=BUCKET, Key="k0", Body=bytes(1000))

        wait_until(lambda: attempt(client, small) == "InsufficientStorage", lambda: told(server))
        with pytest.raises(client.exceptions.ClientError, match="InsufficientStorage"):
            client.put_object(Bucket=BUCKET, Key="large", Body=bytes(200_000))
        assert read(client, "k1") == bytes(1000)
        for number in range(4):
            client.delete_object(Bucket=BUCKET, Key=f"k{number}")
        assert client.list_objects_v2(Bucket=BUCKET)["KeyCount"] == 0


@pytest.mark.parametrize("has_room_of_its_own", [True, False], ids=["with its room", "without"])
def test_drives_filled_to_the_last_byte_by_somebody_else(drives, has_room_of_its_own):
    """That is told at once, everything can be read, deletes go as far as there is room, and it ends by itself.

    With the room that it keeps deletes work, new buckets, too. Where that is taken as well nothing has to, but for reads.
    """
    with serving(drives, QUICK | NO_RETRY_TIMEOUT) as server:
        client = client_of(server)
        gone = [f"gone-{number}" for number in range(30)]
        bodies = {f"k{number}": bytes([number]) * 5_000 * number for number in range(8)}
        bodies |= dict.fromkeys(gone, b"x" * 3_000)
        for key, body in bodies.items():
            client.put_object(Bucket=BUCKET, Key=key, Body=body)
        process = server.pid
        for number in range(5):
            if not has_room_of_its_own:
                take_kept_room(drives.directories[number])
            drives.fill(number)

        for _ in range(2):
            puts, buckets, deletes = try_everything(client, gone, server)
            assert puts[-1] == "InsufficientStorage", puts
            if has_room_of_its_own:
                assert deletes[:5] == ["done"] * 5, deletes
            assert {*puts, *buckets, *deletes} <= TOLD_AT_ONCE
            for key in ("k1", "k3", "k7"):
                assert read(client, key) == bodies[key]
            for number in range(5):
                drives.fill(number)  # what was given up is taken, too
        for number in range(5):
            drives.make_room(number)
        wait_until_written(client, server)
        for key in gone:
            client.delete_object(Bucket=BUCKET, Key=key)
            del bodies[key]
        check_all(server, bodies)
        assert server.pid == process
        server.kill()
        server.start()
        check_all(server, bodies)


def test_a_start_on_drives_that_somebody_else_filled(drives):
    """With the room that is kept: everything can be read, deletes and new buckets work."""
    with serving(drives) as server:
        client = client_of(server)
        bodies = {f"k{number}": bytes([number]) * 5_000 * number for number in range(8)}
        for key, body in bodies.items():
            client.put_object(Bucket=BUCKET, Key=key, Body=body)
        server.kill()
        for number in range(5):
            drives.fill(number)
        server.start()
        check_all(server, bodies)
        client.delete_object(Bucket=BUCKET, Key="k1")
        client.create_bucket(Bucket="another")
        del bodies["k1"]
        check_all(server, bodies)


def test_no_process_ends_where_an_index_of_a_file_has_no_blocks(drives):
    """Blocks of 1 KiB, as small filesystems have: SQLite's index is shared memory, and would be written where none is."""
    path = drives.directories[0] / "a.sqlite"
    for room_bytes in (30_000, 10_000, 0):
        drives.fill(0, leaving_bytes=room_bytes)
        done = subprocess.run(
            [sys.executable, "-c", OPENING, str(path)],
            check=False,
            capture_output=True,
            text=True,
        )
        assert (done.returncode, done.stdout) == (0, "full\n"), done


@pytest.mark.extended
def test_the_process_may_be_killed_in_the_middle(drives):
    """SIGKILL while a wiped directory is being filled again: nothing is lost, and it is filled after the start."""
    directories = drives.directories
    rng = random.Random(1)
    with serving(drives) as server:
        expected = {}
        for number in (0, 3):
            with Load(server, seed=10 + number) as load:
                load.expected.update(expected)
                load.reach(80)
                drives.wipe(number)
                time.sleep(rng.random())
                keys = dict(load.expected)
                load._stop.set()
                server.kill()
            # What was under way when the process died is unknown; everything else is not.
            unknown = {error.split(":")[0] for error in load.errors}
            expected = {k: v for k, v in keys.items() if k not in unknown and k in load.expected}
            expected = {k: load.expected[k] for k in expected}
            server.start()
            client = client_of(server)
            for key in unknown:
                client.delete_object(Bucket=BUCKET, Key=key)
            listed = client.list_objects_v2(Bucket=BUCKET).get("Contents", [])
            for item in listed:
                if item["Key"] not in expected:
                    client.delete_object(Bucket=BUCKET, Key=item["Key"])
            check_all(server, expected)
            wait_until_whole(server, directories[number])
        other = (number + 1) % COUNT
        drives.wipe(other)
        check_all(server, expected)
        wait_until_whole(server, directories[other])
        check_all(server, expected)
