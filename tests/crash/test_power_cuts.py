"""The power fails: whatever of unsynced writes reached the drives, what was acknowledged is there, and the rest whole or absent.

A library that is loaded before the C library writes down what a server changes and syncs. From that the directories are built as
they could be after a power failure at any moment, and a store is opened on them. More images, and those of one seed again:

    OBJSTORE_IMAGES=50000 .venv/bin/python -m pytest -s tests/crash/test_power_cuts.py
    OBJSTORE_SEED=17 OBJSTORE_IMAGES=1000 .venv/bin/python -m pytest -s tests/crash/test_power_cuts.py -k 3

How many images of a recording were tried is told all the time, so that a run that is ended early counts, too.
"""

from __future__ import annotations

import os
import random
import re
import shutil

import pytest

from objstore.storage.format import parse_name
from objstore.storage.layout import read_identity
from objstore.storage.store_mark import read_mark, write_mark
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.machines.files import read_if_present
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.power_cut import Disk, lasting_points, read_events
from tests.kit.machines.store_look import Question, StoreLook, digest_of, probe_query
from tests.kit.machines.warm_server import WarmServer
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.tiers import extended, scaled

BUCKET = "power"
IMAGES = int(os.environ.get("OBJSTORE_IMAGES", "0"))
"""So many at random moments; else one for each kind of moment from which something is durable."""
SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
SEED_IMAGES, ROUNDS = 1_000, 2
"""So many images follow from a seed, and so many times the store goes on with one of them."""
MOMENT_STRIDE = scaled(2, 1)
"""With 2, each round of a run without `IMAGES` tries a random half of its moments."""
TELL_EVERY = 50
NEVER = 1 << 60
ROOM_BYTES = 65_536
SEEN = SMALL | {
    "objstore.server.backends.single.BALLAST_BYTES": ROOM_BYTES,
    "objstore.drive_management.replica_stores.BALLAST_BYTES": ROOM_BYTES,
    "objstore.cluster.control.writer.BALLAST_BYTES": ROOM_BYTES,
    "objstore.service.writes.command_pipeline.HOLD_S": 0.05,
}
"""Nobody fills these drives, so that little has to be kept for when somebody does."""
RECORDED = SEEN | {
    "objstore.jobs.cleanup.gc._IDLE_S": 0.1,
    "objstore.jobs.healing.repair._IDLE_S": 0.1,
    "objstore.jobs.cleanup.sweep._DUTY_PERCENT": 100,
}
"""Background jobs run almost without pause."""
BUSY = ("--sweep-age-s", "1", "--sweep-every-s", "0.2", "--trash-retention-s", "0")
FAULTS = 10
LITTLE, LARGE = 300, 300_000
SELECTOR = "x-tigris-snapshot-version"

pytestmark = pytest.mark.timeout(600 + IMAGES)


class Session:
    """What a client does, and when it knew what."""

    tuned = RECORDED

    def __init__(self, record, rng, before=None):
        self.record, self.rng = record, rng
        self.known = {}
        """For each path its states in their order: since when it may be so, since when it must, and what is there."""
        self.uploads = [] if before is None else before.uploads
        """Open ones: path, id, ETag and bytes of the part, and since when that is stored."""
        self.renames = []
        self.spans = []
        """The first and last moments of requests during which the power must also fail."""
        self.number = 0 if before is None else before.number + 1

    def connect(self, server):
        self.client = RawClient.of(server)

    def settle(self):
        """Read what the failure before has left undecided: what somebody has read stays so."""
        for path in self.known:
            found = read(self.client, path)
            assert found in self.allowed(path, 0), f"{path} is {found and found[:99]}"
            self.known[path].append((0, self.moment(), found))

    def moment(self):
        return self.record.stat().st_size

    def ask(self, method, path, *query, body=b"", headers=()):
        """Send a request, again where a busy machine let it take longer than the age that is swept: then nothing was stored."""
        call = self.client.signed(RawCall(method, path, query, headers, body))
        while (answer := self.client.send(call)).code == "OperationAborted":
            pass
        assert answer.status < 300, (method, path, answer)
        return answer

    def do(self, path, there, *call, **more):
        """Change what is there, and note when that began and when it was acknowledged."""
        begun = self.moment()
        self.ask(*call, **more)
        self.known.setdefault(path, [(0, 0, None)]).append((begun, self.moment(), there))

    def body(self, size):
        return self.rng.randbytes(16) * (size // 16)

    def put(self, path, size):
        body = self.body(size)
        self.do(path, body, "PUT", path, body=body)

    def copy(self, path, source):
        headers = (("x-amz-copy-source", source),)
        self.do(path, self.known[source][-1][2], "PUT", path, headers=headers)

    def rename(self, path, source):
        """Both names change at one moment."""
        begun, body = self.moment(), self.known[source][-1][2]
        headers = (("x-amz-rename-source", source),)
        self.do(path, body, "PUT", path, ("renameObject", ""), headers=headers)
        self.known[source].append((begun, self.moment(), None))
        self.renames.append((source, path, begun, self.moment()))

    def begin_upload(self, path):
        answer = self.ask("POST", path, ("uploads", ""))
        [upload] = re.findall(r"<UploadId>(.*?)<", answer.body.decode())
        body = self.body(LARGE)
        query = ("partNumber", "1"), ("uploadId", upload)
        return upload, self.ask("PUT", path, *query, body=body).headers["etag"], body

    def complete(self, path, upload, etag, body):
        self.do(path, body, "POST", path, ("uploadId", upload), body=end_of_upload(etag))

    def play(self):
        """Do everything that has a moment at which it becomes durable."""
        other, path = f"/other{self.number}", f"/{BUCKET}/open{self.number}"
        self.do(other, b"", "PUT", other)
        self.uploads = [*self.uploads, (path, *self.begin_upload(path), self.moment())]
        for number in range(3):
            first, second = (f"/{BUCKET}/{name}{number}" for name in "ab")
            self.put(first, LITTLE)
            self.put(second, LARGE)
            self.copy(first, second)
            self.complete(second, *self.begin_upload(second))
            self.rename(f"/{BUCKET}/c{number}-{self.number}", (first, second)[number % 2])
            self.do(first, None, "DELETE", first)
            self.put(first, self.rng.choice((LITTLE, LARGE)))
        self.do(other, None, "DELETE", other)

    def wait_for_upkeep(self, server, damaged):
        """Wait until a damaged shard was made anew, and what nobody refers to is gone."""

        def is_repaired():
            for path in self.known if damaged else ():  # A read finds the damage.
                read(self.client, path)
            return all(read_if_present(path) != bad for path, bad in damaged.items())

        wait_until(is_repaired, server.log_tail)
        before_s = sweep_ended_s(server)
        wait_until(lambda: sweep_ended_s(server) != before_s, server.log_tail)

    def allowed(self, path, moment):
        """Return what may be there after a failure at a moment."""
        states = [state for state in self.known[path] if state[0] <= moment]
        last = max(n for n, (_, acknowledged, _) in enumerate(states) if acknowledged <= moment)
        return [there for _, _, there in states[last:]]

    @property
    def question(self):
        """What to look at in an image."""
        uploads = [(path, upload, end_of_upload(etag)) for path, upload, etag, _, _ in self.uploads]
        return tuple(self.known), uploads

    def judge(self, seen, moment):
        """Yield what is not as it may be after a failure at a moment."""
        yield from seen.faults
        if not self.known.keys() <= seen.bodies.keys():
            return  # the faults say why
        there = {path for path in self.known if seen.bodies[path] not in (None, digest_of(b""))}
        there = {path for path in there if SELECTOR not in path}
        for path in self.known:
            allowed = [
                body if body is None else digest_of(body) for body in self.allowed(path, moment)
            ]
            if seen.bodies[path] not in allowed:
                yield f"{path} is not one of {len(allowed)} states"
        for source, path, begun, acknowledged in self.renames:
            if begun <= moment <= acknowledged and (source in there) == (path in there):
                yield f"the rename of {source} left both names or neither"
        if seen.listed != there:
            yield f"LIST and GET disagree: {seen.listed ^ there}"
        for path, _, _, body, known in self.uploads:
            if known <= moment and seen.bodies.get(path) != digest_of(body):
                yield f"an open upload cannot be completed: {path}"

    def after(self, moment, record):
        """Return the session that goes on where a failure at a moment has ended this one."""
        following = type(self)(record, self.rng, self)
        for path in self.known:
            first, *others = self.allowed(path, moment)
            following.known[path] = [(0, 0, first), *((0, NEVER, there) for there in others)]
        following.uploads = [(*upload, 0) for *upload, known in self.uploads if known <= moment]
        return following


class SnapshotSession(Session):
    """The bucket has two partitions, so a snapshot is begun, committed and dropped in each of them."""

    tuned = RECORDED | {"objstore.metadata.partitioning.STANDALONE_SPREAD": 2}
    paths = tuple(f"/{BUCKET}/{name}" for name in "abcdef")

    def settle(self):
        """A listing of the snapshots completes what the failure has interrupted."""
        self.ask("GET", "/", headers=(("x-tigris-snapshot", BUCKET),))
        super().settle()

    def change_snapshots(self, method, header, value):
        begun = self.moment()
        answer = self.ask(method, f"/{BUCKET}", headers=((header, value),))
        self.spans.append((begun, self.moment()))
        return answer.headers.get(SELECTOR)

    def snapshot(self):
        snapshot = self.change_snapshots("PUT", "x-tigris-snapshot", "true")
        for path in self.paths:
            state = (*self.spans[-1], self.known[path][-1][2])
            self.known[f"{path}?{SELECTOR}={snapshot}"] = [(0, 0, None), state]
        return snapshot

    def play(self):
        """Deleting the newer snapshot passes some of its versions to the older one, and frees others."""
        for path, size in zip(self.paths, (LITTLE, LARGE) * 3, strict=True):
            self.put(path, size)
        self.snapshot()
        self.put(self.paths[3], LARGE)
        newer = self.snapshot()
        self.put(self.paths[0], LITTLE)
        for path in self.paths[1::2]:
            self.do(path, None, "DELETE", path)
        self.change_snapshots("DELETE", SELECTOR, newer)
        for path in self.paths:
            self.known[f"{path}?{SELECTOR}={newer}"].append((*self.spans[-1], None))

    @property
    def question(self):
        """A partition that was holding its writes must take them again."""
        return *super().question, self.paths


def read(client, path):
    """Return the bytes of an object, nothing for a bucket, and None for what is not there."""
    is_bucket = path.count("/") == 1
    path, query = probe_query(f"{path}?location" if is_bucket else path)
    answer = client.send(client.signed(RawCall("GET", path, query)))
    if answer.status == 404:
        return None
    assert answer.status == 200, (path, answer)
    return b"" if is_bucket else answer.body


def end_of_upload(etag):
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    return f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()


def sweep_ended_s(server):
    """Return when the last sweep ended, as the server tells."""
    return re.findall(
        rb"^objstore_sweep_ended_seconds (.*)$", server.get("/_/metrics")[1], re.MULTILINE
    )


def damage(store, rng):
    """Spoil a shard that others can replace, and that readers find; return what its file holds now."""
    shards = sorted(store.glob("*/shards/*/*-0-*-*"))  # not of a part: its upload may still be open
    shards = [path for path in shards if path.stat().st_size]  # An upload can leave an empty file.
    if len(list(store.iterdir())) == 1 or not shards:
        return {}
    path = rng.choice(shards)
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)
    return {path: content}


def record_session(base, recorder, session):
    """Play a session on the store that is there; return the disk as it was before."""
    store = base / "store"
    session.record.write_bytes(b"")
    damaged = damage(store, session.rng)
    disk = Disk(store)
    environment = {"RECORD_BELOW": str(store), "RECORD_TO": str(session.record)}
    options = {
        "buckets": [BUCKET],
        "environment": environment,
        "tuned": session.tuned,
        "arguments": BUSY,
    }
    with WarmServer(sorted(store.iterdir()), preload=recorder, **options) as server:
        session.connect(server)
        session.settle()
        session.play()
        session.wait_for_upkeep(server, damaged)
        session.client.close()
        server.stop()
    return disk


def own_files(paths):
    """Let drives take the files of an image for their own: a store looks closer at those that were copied."""
    for path in paths:
        identity = read_identity(path)
        found = None if identity is None else read_mark(path, identity.drive_id)
        if found is not None:
            write_mark(path, found[0])


def put_image(image, store):
    """Put an image where the store was; return its directories."""
    shutil.rmtree(store)
    image.write(store)
    paths = sorted(store.iterdir())
    own_files(paths)
    return paths


def partial_shard_moments(events):
    """Return the moments at which the shard of an upload has its final name, but is not synced yet."""
    return [
        number
        for number, event in enumerate(events)
        if event.kind == "b" and parse_name(event.path.rpartition("/")[2])
    ]


def cut_power(base, session, disk, look):
    """Open a store on images of some moments of a recording, and go on with one of them; yield what was wrong."""
    rng, store = session.rng, base / "store"
    events = list(read_events(session.record))
    if IMAGES:
        moments = sorted(rng.choices(range(len(events)), k=min(IMAGES, SEED_IMAGES) // ROUNDS))
    else:
        during = [
            [number for number, event in enumerate(events) if begun < event.end <= acknowledged]
            for begun, acknowledged in session.spans
        ]
        kinds = [*lasting_points(events).values(), *during * 3]
        moments = sorted(map(rng.choice, rng.sample(kinds, len(kinds) // MOMENT_STRIDE)))
        moments = sorted([*moments, *rng.sample(partial_shard_moments(events), 2)])
    last = rng.choice(moments)
    at = 0
    known = {}
    """What was seen in images, by their digests: what may be there is another question at each moment."""
    for count, number in enumerate(moments, 1):
        for event in events[at : number + 1]:
            disk.apply(event)
        at = number + 1
        image, moment = disk.draw_image(rng), events[number].end
        seen = known.get(image.digest)
        if seen is None:
            paths = put_image(image, store)
            seen = known[image.digest] = look.into(Question(paths, BUCKET, *session.question))
        for fault in session.judge(seen, moment):
            yield f"after call {number} of {len(events)}: {fault}"
        if number == last:
            chosen, following = image, session.after(moment, session.record)
        if count == len(moments) or not count % TELL_EVERY:
            tell(f"{count} images, {len(known)} of them distinct, of {len(events)} calls")
    put_image(chosen, store)
    return following


def play(recorder, count, seed, look, kind):
    """Let the power fail during a first start and a session, and then during the start after that, and so on."""
    with quick_directory() as base:
        for name in "abcdef"[:count]:
            (base / "store" / name).mkdir(parents=True)
        session = kind(base / "record", random.Random(seed))
        for _ in range(ROUNDS):
            disk = record_session(base, recorder, session)
            session = yield from cut_power(base, session, disk, look)


def tell(what):
    """Say it at once with `-s`: whoever runs many wants to know."""
    print(what, flush=True)  # noqa: T201 - see above


@pytest.mark.system(long=True)
@pytest.mark.parametrize(
    ("count", "kind"),
    [
        *((count, Session) for count in ([3] if IMAGES < SEED_IMAGES else [2, 3, 4])),
        (1, Session),
        extended(1, SnapshotSession),
        extended(3, SnapshotSession),
    ],
)
def test_a_power_failure_takes_nothing_that_was_acknowledged(recorder, count, kind):
    """A drive that lies in no way, but was not asked to sync, costs users their objects."""
    faults = []
    with StoreLook(tuned=SEEN) as look:
        for seed in range(SEED, SEED + max(1, IMAGES // SEED_IMAGES)):
            tell(f"OBJSTORE_SEED={seed}, {count} directories, {len(faults)} faults before")
            for fault in play(recorder, count, seed, look, kind):
                faults.append(f"OBJSTORE_SEED={seed}, {fault}")
                tell(faults[-1])
            if len(faults) >= FAULTS:
                break
    assert not faults, "\n".join(faults)


def test_the_recording_is_complete(recorder):
    """A call that is not recorded would be missing in every image, and nobody would know what was tried."""
    with quick_directory() as base:
        store = base / "store"
        for name in "abc":
            (store / name).mkdir(parents=True)
        session = Session(base / "record", random.Random(0))
        disk = record_session(base, recorder, session)
        for event in read_events(session.record):
            disk.apply(event)
        files = {
            str(p.relative_to(store)): p.read_bytes()
            for p in store.rglob("*")
            if p.is_file() and not p.name.endswith("-shm")
        }
        recorded = disk.contents()
        assert recorded.keys() == files.keys()
        assert [name for name in files if files[name] != recorded[name]] == []
