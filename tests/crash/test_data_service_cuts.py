"""Power failures and kills while a store of an earlier release first uses object lock, encryption and lifecycle rules.

One session is recorded as in `test_power_cuts.py`, and a store is opened on images of moments within each step. The first step
changes the catalog to format 2. An image that keeps all unsynced writes is what a kill leaves. `OBJSTORE_IMAGES` sets the number
of images per step:

    OBJSTORE_IMAGES=50 .venv/bin/python -m pytest -m "" tests/crash/test_data_service_cuts.py
"""

from __future__ import annotations

import json
import os
import random
from datetime import UTC, datetime
from typing import NamedTuple

import boto3
import pytest

from objstore.testing.raw_client import RawCall, RawClient
from tests.compatibility.released import SAMPLES
from tests.crash.test_power_cuts import RECORDED, SEED, SEEN, put_image
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.old_stores import unpack_store
from tests.kit.machines.power_cut import Disk, read_events
from tests.kit.machines.store_look import Question, StoreLook, digest_of, probe_query
from tests.kit.machines.warm_server import WarmServer
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.samples.write_full_stores import unpack

IMAGES = int(os.environ.get("OBJSTORE_IMAGES", "1"))
SECRET = b"plaintext that no file may hold "
PAST, FUTURE = datetime(2020, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC)
LOCKED = {"Bucket": "locked", "Key": "key"}
MOVED, EXPIRED = "/objects?prefix=large/SHA1", "/objects?prefix=large/CRC32C"
PROBES = (
    *("/objects?prefix=large/X", "/objects/copy", "/versions?versions", "/uploads?uploads"),
    *("/locked?object-lock", "/locked?versioning", "/locked/key"),
    *("/locked/key?retention", "/locked/key?legal-hold"),
    *("/empty?encryption", "/empty/inline", "/empty/extent", "/empty/parts"),
    *("/objects?lifecycle", MOVED, "/objects/large/SHA1", EXPIRED),
)
"""The requests whose responses make up the state of the store. The first row shows contents of the old release."""


def full_size(tuned):
    """Return the tuning with short job intervals, and without the small layout, which the samples do not have."""
    names = (
        "lifecycle.due_actions.LifecycleJob",
        "lifecycle.transitions.TransitionJob",
        "security.rewrap.RewrapJob",
        "buckets.compress.CompressionJob",
    )
    jobs = {f"objstore.jobs.{name}.interval_s": 0.1 for name in names}
    return {name: value for name, value in tuned.items() if name not in SMALL} | jobs


class Step(NamedTuple):
    """The span of a step in the recording, and the state after it."""

    name: str
    begun: int
    acknowledged: int
    state: dict[str, bytes | None]


class Session:
    """A client that notes which state the store may have at each moment of the recording."""

    def __init__(self, server, record):
        self.server, self.record = server, record
        self.s3 = boto3.client("s3", **server.client_arguments())
        self.raw = RawClient.of(server)
        self.steps = [Step("start", 0, 0, {path: self.probe(path) for path in PROBES})]

    def probe(self, path):
        answer = self.raw.send(self.raw.signed(RawCall("GET", *probe_query(path))))
        assert answer.status in {200, 404}, (path, answer)
        return digest_of(answer.body) if answer.status == 200 else None

    def play(self, step):
        begun = self.record.stat().st_size
        step(self)
        acknowledged = self.record.stat().st_size
        state = {path: self.probe(path) for path in PROBES}
        assert step in {Session.rewrap, Session.compress} or state != self.steps[-1].state, (
            step.__name__
        )
        self.steps.append(Step(step.__name__, begun, acknowledged, state))

    def faults(self, seen, moment):
        """Yield what an image shows that is neither the last acknowledged state nor that of a step in flight."""
        yield from seen.faults
        begun = [step for step in self.steps if step.begun <= moment]
        last = max(n for n, step in enumerate(begun) if step.acknowledged <= moment)
        for path in seen.bodies:
            if seen.bodies[path] not in [step.state[path] for step in begun[last:]]:
                yield f"{path} is in no permitted state"
        if seen.bodies.get("/locked?versioning") and not seen.bodies.get("/locked?object-lock"):
            yield "a bucket that was created with object lock exists without it"

    # --- steps

    def set_default_encryption(self):
        rule = {
            "ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"},
            "BucketKeyEnabled": True,
        }
        self.s3.put_bucket_encryption(
            Bucket="empty", ServerSideEncryptionConfiguration={"Rules": [rule]}
        )

    def put_encrypted_inline(self):
        self.s3.put_object(Bucket="empty", Key="inline", Body=SECRET)

    def put_encrypted_extent(self):
        self.s3.put_object(Bucket="empty", Key="extent", Body=SECRET * 10_000)

    def upload_encrypted_parts(self):
        target = {"Bucket": "empty", "Key": "parts"}
        target["UploadId"] = self.s3.create_multipart_upload(**target)["UploadId"]
        etag = self.s3.upload_part(**target, PartNumber=1, Body=SECRET * 10_000)["ETag"]
        parts = [{"PartNumber": 1, "ETag": etag}]
        self.s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})

    def rewrap(self):
        name = self._admin("GET", "master-keys")["default_key"]
        self._admin("POST", f"master-keys/{name}/rotate", b"{}")
        wait_until(lambda: self._admin("GET", "master-keys")["rewrap"]["ended"], "the rewrap job")
        assert self._admin("GET", "master-keys")["rewrap"]["rewrapped"] == 3

    def compress(self):
        def ended():
            job = self._admin("GET", "compression/bucket", query=(("bucket", "empty"),))["job"]
            return not job["is_running"] and job

        self._admin(
            "PUT",
            "compression/bucket",
            b'{"bucket": "empty", "mode": "on", "allows_encrypted": true}',
        )
        self._admin("POST", "compression/job", b'{"bucket": "empty"}')
        assert wait_until(ended, "the compression job")["saved_bytes"] > len(SECRET) * 19_000

    def _admin(self, method, path, body=b"", query=()):
        call = RawCall(
            method, f"/_/api/v1/{path}", query, (("content-type", "application/json"),), body
        )
        answer = self.raw.send(self.raw.signed(call))
        assert answer.status == 200, answer
        return json.loads(answer.body)

    def create_locked_bucket(self):
        self.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)

    def set_default_retention(self):
        rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
        self.s3.put_object_lock_configuration(
            Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
        )

    def put_locked(self):
        self.s3.put_object(**LOCKED, Body=b"locked")

    def extend_retention(self):
        self.s3.put_object_retention(
            **LOCKED, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": FUTURE}
        )

    def place_legal_hold(self):
        self.s3.put_object_legal_hold(**LOCKED, LegalHold={"Status": "ON"})

    def expire(self):
        self._run_rule(EXPIRED, Expiration={"Date": PAST})

    def transition(self):
        self._run_rule(MOVED, Transitions=[{"Date": PAST, "StorageClass": "REDUCED_REDUNDANCY"}])

    def _run_rule(self, listing, **action):
        before = self.probe(listing)
        rule = {
            "ID": "rule",
            "Status": "Enabled",
            "Filter": {"Prefix": listing.partition("=")[2]},
            **action,
        }
        self.s3.put_bucket_lifecycle_configuration(
            Bucket="objects", LifecycleConfiguration={"Rules": [rule]}
        )
        wait_until(lambda: self.probe(listing) != before, "the lifecycle job")


STEPS = (
    Session.set_default_encryption,
    Session.put_encrypted_inline,
    Session.put_encrypted_extent,
    Session.upload_encrypted_parts,
    Session.rewrap,
    Session.compress,
    Session.create_locked_bucket,
    Session.set_default_retention,
    Session.put_locked,
    Session.extend_retention,
    Session.place_legal_hold,
    Session.expire,
    Session.transition,
)


def unpack_sample(name, base):
    """Put a sample store into `base/store`."""
    if isinstance(name, int):
        unpack_store(base, name)[0].parent.rename(base / "store")
        (base / "store" / "contents.json").unlink()
    else:
        unpack(SAMPLES / f"store-{name}.tar.xz", base)
        (base / "node-0").rename(base / "store")


def record_session(base, recorder, steps):
    """Play the steps on the store. Return the session and the disk as it was before."""
    store, record = base / "store", base / "record"
    record.write_bytes(b"")
    disk = Disk(store)
    environment = {"RECORD_BELOW": str(store), "RECORD_TO": str(record)}
    options = {"environment": environment, "tuned": full_size(RECORDED), "preload": recorder}
    with WarmServer(sorted(store.iterdir()), **options) as server:
        session = Session(server, record)
        for step in steps:
            session.play(step)
        session.raw.close()
        server.stop()
    assert SECRET not in record.read_bytes()
    return session, disk


def choose_moments(session, events, rng):
    """Return event numbers: the acknowledgement of each step, moments within it, and more while the format changes."""
    chosen = set()
    for step in session.steps[1:]:
        inside = [
            n for n, event in enumerate(events) if step.begun < event.end <= step.acknowledged
        ]
        chosen |= {inside[-1], *rng.choices(inside, k=IMAGES)}
        if step is session.steps[1]:
            chosen |= set(
                rng.choices([n for n in inside if "catalog" in events[n].path], k=3 * IMAGES)
            )
    return chosen


@pytest.mark.system(long=True)
@pytest.mark.parametrize(
    ("sample", "steps"),
    [
        pytest.param("single", STEPS, id="fadf873-single"),
        pytest.param(3, STEPS[:1], id="e2905ef-three-directories", marks=pytest.mark.extended),
        pytest.param("multidrive", STEPS, id="fadf873-multidrive", marks=pytest.mark.extended),
        pytest.param(1, STEPS, id="e2905ef-single", marks=pytest.mark.extended),
    ],
)
def test_each_step_is_whole_or_absent_after_a_crash(recorder, sample, steps):
    rng, faults = random.Random(SEED), []
    with quick_directory() as base, StoreLook(tuned=full_size(SEEN)) as look:
        unpack_sample(sample, base)
        session, disk = record_session(base, recorder, steps)
        events = list(read_events(session.record))
        moments = choose_moments(session, events, rng)
        for number, event in enumerate(events[: max(moments) + 1]):
            disk.apply(event)
            if number in moments:
                directories = put_image(disk.draw_image(rng), base / "store")
                seen = look.into(Question(directories, "uploads", PROBES))
                step = [step.name for step in session.steps if step.begun < event.end][-1]
                faults += [
                    f"{step}, call {number}: {text}" for text in session.faults(seen, event.end)
                ]
    assert faults == []
