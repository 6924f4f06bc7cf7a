"""RenameObject: an upload and a delete that succeed or fail together. Ambiguous and repeated requests change nothing."""

from __future__ import annotations

from dataclasses import replace
from uuid import uuid4

from hypothesis import strategies as st
from hypothesis.stateful import precondition

from tests.model.client import ROOT
from tests.model.clock import DAY, now_ms
from tests.model.entry_points import put_object
from tests.model.invariants import SAME_RULES, require
from tests.model.machine import Machine, actors, keys, pick, picks, step
from tests.model.reference import ENABLED, NULL, Change, Objection, upload_actions
from tests.model.wire import list_versions

SOURCE = "x-amz-rename-source"
PAST, FUTURE = "Wed, 01 Jan 2020 00:00:00 GMT", "Wed, 01 Jan 2200 00:00:00 GMT"
TRUE_CONDITIONS = [
    {},
    {"if-none-match": "*"},
    {"if-none-match": "*", f"{SOURCE}-if-match": "*"},
    {f"{SOURCE}-if-modified-since": PAST, f"{SOURCE}-if-unmodified-since": FUTURE},
]
"""Only `If-None-Match` depends on the bucket."""
FALSE_CONDITIONS = [
    {"if-match": "other"},
    {"if-modified-since": FUTURE},
    {"if-unmodified-since": "yesterday"},
    {f"{SOURCE}-if-match": "other"},
    {f"{SOURCE}-if-none-match": "*"},
    {f"{SOURCE}-if-modified-since": FUTURE},
    {f"{SOURCE}-if-match": "*", f"{SOURCE}-if-unmodified-since": PAST},
]


def has_sources(machine):
    return any(machine.bucket.visible())


class Rename(Machine):
    last_rename = ROOT, "", {}, 0
    """The actor, the key, the headers and the time of the last one that succeeded."""

    @precondition(has_sources)
    @step(actor=actors, position=picks, key=keys, conditions=st.sampled_from(TRUE_CONDITIONS))
    def rename(self, actor, position, key, conditions):
        self._repeat_rename()
        bucket = self.bucket
        source = pick(list(bucket.visible()), position)
        if key == source.key:
            key = "logs/b"
        headers = {SOURCE: f"/{bucket.name}/{source.key}", "x-amz-client-token": uuid4().hex}
        headers |= conditions
        response = self._send_rename(actor, key, headers)
        if self.is_spread:
            expected = {501, *[403] * (actor != ROOT)}
            require(response.status in expected, SAME_RULES, f"a spread bucket returns {response}")
            return
        moved = replace(source, key=key, retention=None, has_hold=False)
        stored, actions = self.with_defaults(moved), upload_actions(moved)
        is_conditional = "if-none-match" in conditions
        write = Change(
            actor, key, actions, stored, bucket.replaced_by_write(key), source, is_conditional
        )
        deletion = Change(
            actor, source.key, frozenset({"DeleteObject"}), old=bucket.replaced_by_write(source.key)
        )
        more = [*self.objections(deletion)]
        if source.encryption and actor != ROOT and getattr(self, "denied", ()):
            more.append(Objection("policies also see the default encryption", is_binding=False))
        if source.is_locked:
            more.append(Objection("the source is locked"))
        if stored.encryption != source.encryption:
            more.append(Objection("the source lacks the default encryption"))
        if self.judge(
            replace(write, frees_source=deletion.old is source), "rename", response, *more
        ):
            bucket.add(replace(stored, id=self._newest_id(key), modified=now_ms()))
            bucket.delete_key(source.key, self._newest_id(source.key))
            self.last_rename = actor, key, headers, now_ms()
            self._repeat_rename()

    def _repeat_rename(self):
        """The catalog knows the token for 7 days. The user must still be allowed to write and delete."""
        actor, key, headers, at = self.last_rename
        if now_ms() - at < 6 * DAY:
            response = self._send_rename(actor, key, headers)
            is_denied = actor != ROOT and response.status == 403 and getattr(self, "denied", ())
            require(response.ok or is_denied, SAME_RULES, f"a retry returns {response}")

    @precondition(has_sources)
    @step(at_most=1, position=picks, key=keys, conditions=st.sampled_from(FALSE_CONDITIONS))
    def rename_with_false_condition(self, position, key, conditions):
        source = pick(list(self.bucket.visible()), position)
        self._require_rejection(key, {SOURCE: f"/{self.bucket.name}/{source.key}"} | conditions)

    @precondition(has_sources)
    @step(at_most=1, position=picks, is_onto_itself=st.booleans())
    def rename_ambiguous_source(self, position, is_onto_itself):
        """The source is both a key and the bucket's name followed by another key."""
        key = f"{self.bucket.name}/{pick(list(self.bucket.visible()), position).key}"
        if self.upload(ROOT, put_object, self.new_object(key, 100)):
            self._repeat_rename()
            self._require_rejection(key if is_onto_itself else "logs/b", {SOURCE: key})

    def _require_rejection(self, key, headers):
        response = self._send_rename(ROOT, key, headers)
        expected = {400, 501} if self.is_spread else {400, 412}
        require(response.status in expected, SAME_RULES, f"{headers} to {key} returns {response}")

    def _send_rename(self, actor, key, headers):
        return self.clients[actor].s3("PUT", f"/{self.bucket.name}/{key}", headers, renameObject="")

    def _newest_id(self, key):
        """The response has no version IDs."""
        if self.bucket.versioning != ENABLED:
            return NULL
        return next(one.id for one in list_versions(self.root, self.bucket.name) if one.key == key)
