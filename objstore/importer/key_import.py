"""The work on one key: carry out its plan, predict it in a dry run, or verify the key."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from functools import partial
from typing import Final

from objstore.importer.attributes import update_attributes
from objstore.importer.bucket_settings import may_replicate_deletions
from objstore.importer.context import Context
from objstore.importer.history import KeyView, history_id, view_of
from objstore.importer.listing import INVALID_ENTRY
from objstore.importer.options import MinioDrives
from objstore.importer.plan import OVERWRITE_HINT, Action, Step, plan_key
from objstore.importer.records import NULL, Claim, Difference, ItemError, Source, Version
from objstore.importer.remote import RemoteBucket
from objstore.importer.retry import is_outage
from objstore.importer.transfer import Transfer
from objstore.importer.verify import Comparer, Comparison, Pair, compare_listings, explain
from objstore.model.errors import ObjstoreError
from objstore.model.limits import KEY_BYTES_MAX
from objstore.outbound.errors import OutboundError
from objstore.outbound.rejections import LIMIT_CODES

__all__ = ["BucketPair", "KeyImport"]

_CLOCK_SKEW_MS: Final = 5 * 60_000
_OVERSIZED_MAX: Final = 10_000
_ITEM_ERRORS: Final = (OutboundError, ItemError, ObjstoreError, ValueError, OverflowError)
_ATTRIBUTES: Final[frozenset[Difference]] = frozenset({"tags", "lock"})


@dataclass(slots=True)
class BucketPair:
    """A source and its destination during one pass."""

    source: Source
    destination: RemoteBucket
    transfer: Transfer
    comparer: Comparer
    recheck: bool
    """Whether to read the tags and locks of all versions."""
    exists: bool = True
    """Whether the destination bucket exists."""
    is_complete: bool = False
    """Whether the source's listing was complete."""
    is_versioned: bool = False
    """Whether the source has versioning."""
    has_outage: bool = False

    @property
    def keeps_history(self) -> bool:
        """A source without versioning changes null versions in place, which a versioned destination must not do."""
        return not self.is_versioned and self.destination.versioning == "Enabled"


class KeyImport:
    """`listed` are the key's versions at the source, oldest first. A version that fails is reported, and the others go on."""

    _view: KeyView

    def __init__(
        self, context: Context, buckets: BucketPair, key: bytes, listed: list[Version]
    ) -> None:
        self._context, self._buckets = context, buckets
        self._options, self._journal = context.options, context.journal
        self._report, self._name = context.report, buckets.destination.name
        self._key, self._listed = key, listed
        self._claims = self._journal.claims(self._name, key) if buckets.exists else []
        self._failure = ""
        self._is_suspect = bool(self._claims) and self._journal.is_suspect(self._name, key)
        self._kept: dict[str, Pair] = {}
        self._stamps = {claim.version.source_id for claim in self._claims if claim.is_done}

    async def run(self, *, has_listing: bool) -> str:
        """Return the reason of the last failure, if any. `has_listing` says that the journal has the destination's listing."""
        try:
            await self._look(has_listing=has_listing)
        except _ITEM_ERRORS as error:
            await self._fail("", error)
        else:
            await (self._verify_all() if self._options.verify else self._import_all())
        return self._failure

    async def _look(self, *, has_listing: bool) -> None:
        key, listed, destination = self._key, self._listed, self._buckets.destination
        if len(key) > KEY_BYTES_MAX or key.decode(errors="replace").encode() != key:
            reason = "a key must be valid UTF-8 of at most 1,024 bytes; rename it at the source"
            raise ItemError(reason, ["missing"])
        if any(version.obstacle == INVALID_ENTRY for version in listed):
            raise ItemError(INVALID_ENTRY)
        # A client's write after the listing is newer than every version from before the listing, and so stays current.
        is_old = all(version.mtime < destination.listed_at for version in listed)
        is_first = not self._options.overwrite and not self._claims
        if self._options.is_read_only or (has_listing and is_old and is_first):
            present = self._journal.history("present", self._name, key)
        else:
            present = await destination.history(key)
        self._view = view_of(present, [*listed, *(claim.version for claim in self._claims)])

    async def _attempt(self, version: Version, action: Callable[[], Awaitable[None]]) -> None:
        try:
            await action()
        except _ITEM_ERRORS as error:
            await self._fail(version.shown_id, error)
        else:
            self._context.outages.reset()

    async def _fail(self, version_id: str, error: Exception) -> None:
        self._failure = str(error) or type(error).__name__
        differences = error.differences if isinstance(error, ItemError) else ()
        if self._options.verify and not differences:
            self._failure, differences = f"it is unverified: {self._failure}", ["unverified"]
        self._report.fail(self._name, self._key, self._failure, version_id, differences)
        if is_outage(error):
            self._buckets.has_outage, self._report.outage = True, str(error)
            await self._context.outages.count(error)

    async def _verify_all(self) -> None:
        if self._listed or self._buckets.is_complete:
            listed_at = self._buckets.destination.listed_at
            for pair in compare_listings(self._listed, self._view.present, self._claims, listed_at):
                await self._attempt(pair.version, partial(self._verify, pair))

    async def _compare(self, pair: Pair) -> Comparison:
        now = self._context.clock.now()
        return await self._context.retry(partial(self._buckets.comparer.compare, pair, now))

    async def _verify(self, pair: Pair) -> None:
        found, _ = await self._compare(pair)
        # Drives do not list what they cannot read, and its copy may be the last one.
        is_unlisted = found == ["extra"] and isinstance(self._options.source, MinioDrives)
        if is_unlisted and not await self._buckets.source.is_deleted(pair.version):
            raise ItemError("the original cannot be read; keep the copy")
        if found:
            if pair.copy and self._claims and found != ["unverified"]:
                self._journal.add_suspect(self._name, self._key)
            raise ItemError(explain(found), found)
        self._report.verified += 1

    async def _import_all(self) -> None:
        options, present, now = self._options, self._view.present, self._context.clock.now()
        limits = {"date_min": self._view.date_min, "date_max": now + _CLOCK_SKEW_MS}
        steps = list(
            plan_key(self._listed, present, self._claims, **limits, overwrite=options.overwrite)
        )
        if kept := [step.claim for step in steps if step.action is Action.KEEP]:
            listed_at = self._buckets.destination.listed_at
            pairs = compare_listings([claim.version for claim in kept], present, kept, listed_at)
            self._kept = {pair.version.version_id: pair for pair in pairs}
        await self._claim([step.claim for step in steps if step.action is Action.COPY])
        for step in steps:
            await self._attempt(step.claim.version, partial(self._perform, step))
        if self._is_suspect and not self._failure and not options.dry_run:
            self._journal.remove_suspect(self._name, self._key)

    async def _claim(self, claims: list[Claim]) -> None:
        if claims and not self._options.dry_run:
            for claim in claims:
                self._journal.save(self._name, claim)
            await self._journal.flush()

    async def _perform(self, step: Step) -> None:
        claim, is_complete = step.claim, self._buckets.is_complete
        if step.action is Action.COPY:
            await self._copy(claim)
        elif step.action is Action.KEEP:
            await self._keep(claim)
        elif step.action is Action.CONFLICT:
            raise ItemError(step.reason)
        elif step.action is Action.FORGET:
            if is_complete and not self._options.dry_run:
                self._journal.release(self._name, claim.version)
        elif is_complete and not self._options.no_delete:
            is_deleted = self._options.dry_run or await self._context.retry(
                partial(self._delete, claim)
            )
            self._report.progress.deleted += is_deleted

    async def _copy(self, claim: Claim) -> None:
        buckets, progress = self._buckets, self._report.progress
        if not self._options.dry_run:
            version_id = self._view.new_id(claim, self._claims, keeps_history=buckets.keeps_history)
            done = await self._transfer(claim, version_id)
            await self._confirm(done, version_id)
            self._journal.save(self._name, done)
        elif claim.version.obstacle or (self._options.deep and not claim.version.is_marker):
            # A restored object keeps its storage class, so only a request can tell.
            await self._context.retry(partial(buckets.source.require_readable, claim.version))
        if self._options.dry_run and buckets.exists:
            await self._context.retry(partial(buckets.transfer.predict, claim.version))
        progress.versions_copied += 1
        progress.bytes_copied += claim.version.size

    async def _transfer(self, claim: Claim, version_id: str) -> Claim:
        oversized, name = self._context.oversized, (self._name, self._key, claim.version.identity)
        if name in oversized:
            raise ItemError(oversized[name])
        try:
            return await self._buckets.transfer.copy(claim, version_id)
        except OutboundError as error:
            if error.code in LIMIT_CODES and len(oversized) < _OVERSIZED_MAX:
                oversized[name] = str(error)
            raise

    async def _confirm(self, claim: Claim, version_id: str) -> None:
        """Read a null version back if it was to replace one whose exact date the journal does not know.

        The destination also acknowledges a merge that loses against a later date, and its listings hide future dates.
        """
        version, replaced = claim.version, self._view.newest
        if version.version_id != NULL or replaced is None:
            return
        replaced = replaced._replace(version_id=NULL)
        if not self._is_suspect and any(
            one.is_done and one.covers(replaced) for one in self._claims
        ):
            return
        present = await self._buckets.destination.history(self._key)
        copy = next((one for one in present if one.version_id == version_id), None)
        if copy and copy.is_marker == version.is_marker:
            found, _ = await self._compare(Pair(version, copy, []))
            if not {"content", "metadata"}.intersection(found):
                return
        self._journal.release(self._name, version)
        raise ItemError(
            "the destination kept another object, which has a later date; delete it there"
        )

    async def _keep(self, claim: Claim) -> None:
        """Accept a copy that the destination has acknowledged or that proves equal, and update its attributes."""
        version, written = claim.version, claim.attributes
        is_trusted = claim.is_done and not self._is_suspect
        is_touched = claim.is_done and version.source_id not in self._stamps
        if is_trusted and not is_touched:
            is_same = version.tags in (None, written.tags) and version.lock in (None, written.lock)
            if not version.is_marker and (self._buckets.recheck or not is_same):
                await self._update(claim, ())
            return
        pair = self._kept[version.version_id]
        found, attributes = await self._compare(pair)
        if is_trusted:  # A file's status has changed, which can only affect its content.
            found = [one for one in found if one == "content"]
        if pair.copy and set(found) - _ATTRIBUTES - {"unverified"}:
            if not (self._options.overwrite or (is_touched and "content" in found)):
                raise ItemError(explain(found) + OVERWRITE_HINT, found)
            await self._replace(claim, pair.copy)
        elif _ATTRIBUTES.intersection(found):
            await self._update(claim, found)
        else:
            if found:
                self._report.warn_of_tags(self._name)
            if not self._options.dry_run:
                self._journal.save(self._name, claim._replace(attributes=attributes, is_done=True))

    async def _update(self, claim: Claim, differences: Collection[Difference]) -> None:
        if self._options.dry_run and not differences:
            return
        sides = self._buckets.source, self._buckets.destination
        stored_id = self._view.stored_id(claim.version)
        update = partial(update_attributes, self._context, *sides, claim, stored_id, differences)
        attributes = await self._context.retry(update)
        if (differences or attributes != claim.attributes) and not self._options.dry_run:
            self._report.updated += 1
            self._journal.save(self._name, claim._replace(attributes=attributes, is_done=True))

    async def _replace(self, claim: Claim, copy: Version) -> None:
        """Copy a version again. The destination would ignore a merge with the ID and date that it already has."""
        version, view = claim.version, self._view
        claim = claim._replace(stored_etag=version.etag, is_done=False)
        is_alone = len(view.present) == 1 or view.has_history or self._buckets.keeps_history
        if version.version_id == NULL and is_alone:
            # A later date replaces it atomically. The listing has only the whole seconds of the present date.
            claim = claim._replace(
                stored_mtime=max(copy.mtime + 1000, claim.stored_mtime + 1, view.date_min)
            )
            if not copy.is_latest and not self._options.overwrite:
                raise ItemError(explain(["content"]) + OVERWRITE_HINT, ["content"])
        else:
            await self._delete_for_repair(version, copy)
        await self._claim([claim])
        await self._copy(claim)

    async def _delete_for_repair(self, version: Version, copy: Version) -> None:
        buckets, retry = self._buckets, self._context.retry
        # A rule may lead back to the source, where the deletion would destroy the original.
        if await may_replicate_deletions(buckets.destination):
            raise ItemError(
                "a repair deletes the copy, and the destination may replicate that deletion; "
                "disable its DeleteReplication until the repair is done, and allow s3:GetReplicationConfiguration"
            )
        if not self._options.dry_run:
            await retry(partial(buckets.transfer.predict, version))
            if not version.is_marker:  # The copy stays if the original cannot be read.
                await retry(partial(buckets.source.require_readable, version))
            await retry(partial(buckets.destination.delete, copy))

    async def _delete(self, claim: Claim) -> bool:
        version, view, buckets = claim.version, self._view, self._buckets
        if not await buckets.source.is_deleted(version):
            raise ItemError(
                "the source no longer lists it, but does not confirm its deletion; it is kept"
            )
        is_deleted = False
        if version.version_id != NULL or not (buckets.keeps_history or view.has_history):
            copy = version._replace(source_id=version.version_id, etag=claim.stored_etag)
            is_deleted = await buckets.destination.delete(copy)
        elif view.newest and view.newest.is_latest:
            # A client's write after the listing is newer than the marker, and so stays current.
            date = max(buckets.destination.listed_at - 1, claim.stored_mtime + 1)
            marker = Claim(version._replace(is_marker=True, etag=""), date, "")
            await buckets.transfer.copy(marker, history_id(date))
            is_deleted = True
        self._journal.release(self._name, version)
        return is_deleted
