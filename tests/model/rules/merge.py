"""Merge headers and MergeVersions. Each merge is judged as the ordinary operations that it amounts to."""

from __future__ import annotations

from dataclasses import replace
from hashlib import md5

import msgspec
from hypothesis import strategies as st
from hypothesis.stateful import precondition

from tests.model.client import USER, Response
from tests.model.clock import DAY, HOUR, now_ms
from tests.model.entry_points import multipart, put_object
from tests.model.machine import actors, keys, pick, picks, sizes, step, tags
from tests.model.reference import (
    COMPLIANCE,
    ENABLED,
    NULL,
    UNSET,
    Change,
    Objection,
    Version,
    upload_actions,
)
from tests.model.rules.lifecycle import EXPIRE_NONCURRENT, Lifecycle
from tests.model.rules.locks import (
    BYPASS,
    Locks,
    periods,
    requested_retention,
    retention_for,
    weakens,
)
from tests.model.wire import headers_of

ages = st.sampled_from([0, 0, 2 * DAY + 3 * HOUR, 400 * DAY + 3 * HOUR])
batch_headers = st.sampled_from(
    [{}, {"if-none-match": "*"}, {"x-amz-object-lock-legal-hold": "ON"}]
)
"""Headers of the request that carries a batch. They say nothing about its entries."""


def merge_headers(version):
    return {
        "x-amz-merge-version-id": version.id,
        "x-amz-merge-mtime": str(version.modified or now_ms()),
    }


def send_batch(client, bucket, entry, headers):
    """Send MergeVersions with one entry, and return its result in the form of a response."""
    response = client.s3(
        "POST", f"/{bucket}", headers, msgspec.msgpack.encode([entry]), **{"merge-versions": ""}
    )
    if not response.ok:
        return response
    [[status, code, message]] = msgspec.msgpack.decode(response.body)
    return Response(status, body=f"{code} {message}".encode())


def merge_put(*request):
    return put_object(*request)


def merge_multipart(*request):
    return multipart(*request)


def batch_object(client, bucket, key, headers, body):
    return send_batch(client, bucket, ["object", key, headers, body], {})


def conditional_batch(client, bucket, key, headers, body):
    return send_batch(client, bucket, ["object", key, headers, body], {"if-none-match": "*"})


def merge_delete(client, bucket, key, headers):
    return client.s3("DELETE", f"/{bucket}/{key}", headers)


def batch_marker(client, bucket, key, headers):
    return send_batch(client, bucket, ["marker", key, headers], {})


def batch_delete(client, bucket, key, _headers, version_id):
    return send_batch(
        client, bucket, ["delete", key, merge_headers(Version(key, id=version_id))], {}
    )


def updatable(machine):
    """An update names a null version by the millisecond of its write, which S3 does not show."""
    return [version for version in machine.bucket.objects() if version.id != NULL]


MERGED_UPLOADS = [merge_put, merge_multipart, batch_object, conditional_batch]


class Merge(Lifecycle, Locks):
    @step(
        actor=actors,
        entry=st.sampled_from(MERGED_UPLOADS),
        key=keys,
        size=sizes,
        tag=tags,
        is_null=st.booleans(),
        age=ages,
    )
    def merge_object(self, actor, entry, key, size, tag, is_null, age):
        version = self._with_identity(self.new_object(key, size, tag=tag), is_null, age)
        headers = headers_of(version) | merge_headers(version)
        response = entry(self.clients[actor], self.bucket.name, key, headers, version.body)
        stored = self.with_defaults(version)
        if self.default_period and self._may_choose_retention(actor, stored):
            stored = replace(stored, retention=retention_for(self.default_period, version.modified))
        self._judge_insert(actor, upload_actions(version), stored, entry.__name__, response)

    @precondition(lambda self: self.bucket.versioning != UNSET)
    @step(
        actor=actors,
        entry=st.sampled_from([merge_delete, batch_marker]),
        key=keys,
        is_null=st.booleans(),
        age=ages,
    )
    def merge_marker(self, actor, entry, key, is_null, age):
        marker = self._with_identity(Version(key), is_null, age)
        response = entry(self.clients[actor], self.bucket.name, key, merge_headers(marker))
        self._judge_insert(actor, {"DeleteObject"}, marker, entry.__name__, response)

    @precondition(lambda self: any(self.bucket.histories.values()))
    @step(actor=actors, position=picks)
    def merge_version_delete(self, actor, position):
        self.delete_version(actor, batch_delete, pick(self.bucket.versions(), position))

    @precondition(updatable)
    @step(actor=actors, position=picks, tag=tags, headers=batch_headers)
    def merge_tag(self, actor, position, tag, headers):
        old = pick(updatable(self), position)
        self._merge_update(actor, {"PutObjectTagging"}, old, replace(old, tag=tag), headers)

    @precondition(lambda self: self.has_lock and updatable(self))
    @step(actor=actors, position=picks, headers=batch_headers)
    def merge_legal_hold(self, actor, position, headers):
        old = pick(updatable(self), position)
        self._merge_update(
            actor, {"PutObjectLegalHold"}, old, replace(old, has_hold=not old.has_hold), headers
        )

    @precondition(lambda self: self.has_lock and updatable(self))
    @step(actor=actors, position=picks, period=periods, headers=batch_headers)
    def merge_retention(self, actor, position, period, headers):
        old = pick(updatable(self), position)
        new = replace(old, retention=requested_retention(period))
        actions = {"PutObjectRetention", *[BYPASS] * weakens(old, new)}
        self._merge_update(actor, actions, old, new, headers)

    def _with_identity(self, version, is_null, age):
        modified = now_ms() - age
        is_null |= self.bucket.versioning == UNSET
        version_id = (
            NULL
            if is_null
            else md5(f"{self.bucket.name} {self.steps.total()}".encode()).hexdigest()
        )
        return replace(version, id=version_id, modified=modified)

    def _may_choose_retention(self, actor, version):
        """For such a caller, the default retention counts from the date of the version."""
        change = Change(actor, version.key, frozenset({"PutObjectRetention"}), version)
        return not any(self.objections(change))

    def _hastens_expiry(self, version):
        """Lifecycle counts the noncurrent days of a version from the date of its successor."""
        history = self.bucket.histories.get(version.key, ())
        older = next((one for one in history if one.modified < version.modified), None)
        rules = [rule for rule in self.lifecycle if rule.action == EXPIRE_NONCURRENT]
        return (
            version.modified < now_ms() - DAY
            and any(version.key.startswith(rule.prefix) for rule in rules)
            and older
            and not older.is_marker
            and older.id != version.id
        )

    def _judge_insert(self, actor, actions, version, entry, response):
        """Of two null versions, the later one replaces the other. With versioning enabled, that is a version delete."""
        old, doubts = self.bucket.find(*version.name), []
        if old and old.modified > version.modified:
            return
        if (old and self.bucket.versioning == ENABLED) or self._hastens_expiry(version):
            actions = {*actions, "DeleteObjectVersion"}
        if old and old.retention and entry == "merge_multipart":  # See docs/formats/merge.md.
            doubts.append(
                Objection("a completion treats an ended retention as active", is_binding=False)
            )
        change = Change(actor, version.key, frozenset(actions), version, old)
        if self.judge(change, entry, response, *doubts):
            self.bucket.add(version)

    def _merge_update(self, actor, actions, old, new, headers):
        """An update that changes nothing, or that an active compliance retention outranks, may get any response."""
        stamps = [
            now_ms() * (name in actions)
            for name in ("PutObjectTagging", "PutObjectRetention", "PutObjectLegalHold")
        ]
        attributes = Version(
            old.key, tag=new.tag * bool(stamps[0]), has_hold=new.has_hold and bool(stamps[2])
        )
        attributes = replace(attributes, retention=new.retention if stamps[1] else None)
        entry = ["update", old.key, headers_of(attributes) | merge_headers(old), b"", None, stamps]
        response = send_batch(self.clients[actor], self.bucket.name, entry, headers)
        self.read_again(old)
        if new == old or (old.active_mode == COMPLIANCE and weakens(old, new)):
            return
        doubts = [Objection("an update also needs PutObject", is_binding=False)] * (actor == USER)
        if self.judge(
            Change(actor, old.key, frozenset(actions), new, old), "batch_update", response, *doubts
        ):
            self.bucket.update(new)
