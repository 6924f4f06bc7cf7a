"""RenameObject: an upload and a delete that succeed or fail together."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import strategies as st
from hypothesis.stateful import precondition

from tests.model.client import ROOT
from tests.model.clock import now_ms
from tests.model.invariants import SAME_RULES, require
from tests.model.machine import Machine, actors, keys, pick, picks, step
from tests.model.reference import ENABLED, NULL, Change, Objection, upload_actions
from tests.model.wire import list_versions


class Rename(Machine):
    @precondition(lambda self: any(self.bucket.visible()))
    @step(actor=actors, position=picks, key=keys, is_conditional=st.booleans())
    def rename(self, actor, position, key, is_conditional):
        bucket = self.bucket
        source = pick(list(bucket.visible()), position)
        if key == source.key:
            key = "logs/b"
        headers = {"x-amz-rename-source": source.key} | (
            {"if-none-match": "*"} if is_conditional else {}
        )
        response = self.clients[actor].s3("PUT", f"/{bucket.name}/{key}", headers, renameObject="")
        if self.is_spread:
            expected = {501, *[403] * (actor != ROOT)}
            require(response.status in expected, SAME_RULES, f"a spread bucket returns {response}")
            return
        moved = replace(source, key=key, retention=None, has_hold=False)
        stored, actions = self.with_defaults(moved), upload_actions(moved)
        write = Change(
            actor, key, actions, stored, bucket.replaced_by_write(key), source, is_conditional
        )
        deletion = Change(
            actor, source.key, frozenset({"DeleteObject"}), old=bucket.replaced_by_write(source.key)
        )
        more = [*self.objections(deletion)]
        if source.is_locked:
            more.append(Objection("the source is locked"))
        if stored.encryption != source.encryption:
            more.append(Objection("the source lacks the default encryption"))
        if self.judge(
            replace(write, frees_source=deletion.old is source), "rename", response, *more
        ):
            bucket.add(replace(stored, id=self._newest_id(key), modified=now_ms()))
            bucket.delete_key(source.key, self._newest_id(source.key))

    def _newest_id(self, key):
        """The response has no version IDs."""
        if self.bucket.versioning != ENABLED:
            return NULL
        return next(one.id for one in list_versions(self.root, self.bucket.name) if one.key == key)
