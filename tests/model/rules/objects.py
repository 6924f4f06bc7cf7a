"""Uploads, copies, deletes, tags and versioning, through every ordinary entry point."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition

from tests.model.client import ROOT
from tests.model.entry_points import console_upload, delete_object, multipart, put_object
from tests.model.machine import (
    Machine,
    actors,
    deletes,
    has_objects,
    keys,
    pick,
    picks,
    sizes,
    step,
    tags,
    uploads,
)
from tests.model.reference import ENABLED, SUSPENDED, Change, Version
from tests.model.wire import CUSTOMER_HEADERS, tagging_document

classes = st.sampled_from(["STANDARD", "STANDARD", "REDUCED_REDUNDANCY"])


class Objects(Machine):
    has_lock = False
    """Object lock keeps versioning enabled."""

    @initialize(objects=st.lists(st.tuples(keys, sizes), min_size=1, max_size=3))
    def start_with_objects(self, objects):
        for key, size in objects:
            self.put(ROOT, put_object, key, size, "", "STANDARD")

    @initialize(states=st.sampled_from([(), (ENABLED,), (ENABLED,), (ENABLED, SUSPENDED)]))
    def start_with_versioning(self, states):
        for state in () if self.has_lock else states:
            self.set_versioning(state)

    @precondition(lambda self: not self.has_lock)
    @step(at_most=3, state=st.sampled_from([ENABLED, SUSPENDED]))
    def set_versioning(self, state):
        self.configure(
            "versioning",
            f"<VersioningConfiguration><Status>{state}</Status></VersioningConfiguration>",
        )
        self.bucket.versioning = state

    @step(actor=actors, entry=uploads, key=keys, size=sizes, tag=tags, storage_class=classes)
    def put(self, actor, entry, key, size, tag, storage_class):
        self.upload(actor, entry, self.new_object(key, size, tag=tag, storage_class=storage_class))

    @step(
        actor=actors,
        entry=st.sampled_from([put_object, multipart, console_upload]),
        key=keys,
        size=sizes,
    )
    def put_if_absent(self, actor, entry, key, size):
        self.upload(
            actor, entry, self.new_object(key, size), {"if-none-match": "*"}, is_conditional=True
        )

    @precondition(has_objects)
    @step(
        actor=actors,
        position=picks,
        key=keys,
        storage_class=classes,
        keeps_encryption=st.booleans(),
    )
    def copy(self, actor, position, key, storage_class, keeps_encryption):
        """A copy with the storage class and the encryption of its source is linked."""
        source = pick(self.bucket.objects(), position)
        self._copy(actor, source, key, storage_class, source.encryption * keeps_encryption)

    @precondition(lambda self: any(self.bucket.visible()))
    @step(actor=actors, position=picks, key=keys)
    def move(self, actor, position, key):
        source = pick(list(self.bucket.visible()), position)
        if self._copy(actor, source, key, "STANDARD") and key != source.key:
            self.delete_key(actor, delete_object, source.key)

    @step(actor=actors, entry=deletes, key=keys)
    def delete(self, actor, entry, key):
        self.delete_key(actor, entry, key)

    @precondition(lambda self: any(self.bucket.histories.values()))
    @step(actor=actors, entry=deletes, position=picks)
    def delete_by_id(self, actor, entry, position):
        self.delete_version(actor, entry, pick(self.bucket.versions(), position))

    @step(at_most=1, upload=uploads, delete=deletes, key=keys)
    def use_minio_extensions(self, upload, delete, key):
        """No entry point ignores them. The invariants then find the key unchanged."""
        where = self.clients[ROOT], self.bucket.name, key
        for response in (
            upload(*where, {"x-minio-meta-color": "red"}, b"never stored"),
            delete(*where, {"x-minio-force-delete": "true"}, ""),
        ):
            assert not response.ok, response

    @precondition(has_objects)
    @step(actor=actors, position=picks, tag=tags)
    def set_tag(self, actor, position, tag):
        old = pick(self.bucket.objects(), position)
        change = Change(actor, old.key, frozenset({"PutObjectTagging"}), replace(old, tag=tag), old)
        self.update(change, "tagging", tagging_document(tag))

    def _copy(self, actor, source, key, storage_class, encryption=""):
        headers = {
            "x-amz-copy-source": f"/{self.bucket.name}/{source.key}?versionId={source.id}",
            "x-amz-metadata-directive": "REPLACE",
            "x-amz-tagging-directive": "REPLACE",
        }
        if source.encryption == "SSE-C":
            headers |= {
                name.replace("amz-", "amz-copy-source-"): value
                for name, value in CUSTOMER_HEADERS.items()
            }
        version = Version(key, source.body, storage_class=storage_class, encryption=encryption)
        return self.upload(actor, copy_object, version, headers, source=source)


def copy_object(client, bucket, key, headers, _body):
    return client.s3("PUT", f"/{bucket}/{key}", headers)
