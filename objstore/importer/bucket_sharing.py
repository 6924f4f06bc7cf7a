"""Checks for a destination bucket that an import shares with other objects, or with a configuration of its own."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import aclosing
from itertools import groupby
from urllib.parse import parse_qsl

from msgspec.structs import replace

from objstore.importer.bucket_lifecycle import rules_of
from objstore.importer.history import view_of
from objstore.importer.journal import Journal
from objstore.importer.records import Claim, Version
from objstore.importer.remote import RemoteBucket
from objstore.importer.retry import Retry
from objstore.model.instant import MS_PER_DAY
from objstore.model.lifecycle.rules import Rule
from objstore.policy.document import BUCKET_ARN, compile_bucket_policy
from objstore.policy.patterns import no_values
from objstore.policy.statement import EVERYONE

__all__ = ["first_expiry", "first_exposed_key", "first_other_key"]


async def first_other_key(destination: RemoteBucket, journal: Journal, retry: Retry) -> bytes:
    """Return a key, under any prefix, with a version that is not from this import. It is empty if there is none."""
    bucket = RemoteBucket(destination.client, destination.name, b"", retry)

    def is_other(present: list[Version]) -> bool:
        listed = journal.history("listed", bucket.name, present[0].key)
        claims = journal.claims(bucket.name, present[0].key)
        claims += [Claim(version, version.mtime, version.etag) for version in listed]
        by_id: dict[str, list[Claim]] = {}
        for claim in claims:
            by_id.setdefault(claim.version.version_id, []).append(claim)
        return not all(
            one.is_marker or any(claim.covers(one) for claim in by_id.get(one.version_id, ()))
            for one in view_of(present, [claim.version for claim in claims]).present
        )

    last: list[Version] = []  # This key can continue on the next page.
    async with aclosing(bucket.pages()) as pages:
        async for page in pages:
            *whole, last = [list(one) for _, one in groupby(last + page, lambda v: v.key)] or [[]]
            if other := next(filter(is_other, whole), None):
                return other[0].key
    return last[0].key if last and is_other(last) else b""


def first_exposed_key(bucket: str, journal: Journal, present: bytes, wanted: bytes) -> bytes:
    """Return a key to be copied that the policy `present` opens to everyone, unlike `wanted`. It is empty if there is none."""
    here, there = _public_actions(present, bucket), _public_actions(wanted, bucket)
    return next((key for key in _keys_to_copy(bucket, journal) if here(key) - there(key)), b"")


def first_expiry(
    bucket: str, journal: Journal, present: bytes, wanted: bytes
) -> tuple[int, bytes, str] | None:
    """Return the time, key and rule of the first expiry of a version to be copied, among the rules that only `present` has."""
    known = {replace(rule, rule_id="") for rule in rules_of(wanted)}
    rules = [
        one for one in rules_of(present) if one.is_enabled and replace(one, rule_id="") not in known
    ]
    expiries = (
        (time, key, rule.rule_id)
        for key in (_keys_to_copy(bucket, journal) if rules else ())
        for rule in rules
        if key.startswith((rule.filter.prefix or "").encode())
        for time in _expiries(rule, journal.history("listed", bucket, key))
    )
    return min(expiries, default=None)


def _keys_to_copy(bucket: str, journal: Journal) -> Iterator[bytes]:
    return (work.key for work in journal.work(bucket) if work.versions)


def _public_actions(text: bytes, bucket: str) -> Callable[[bytes], set[str]]:
    """Return a function that tells what everyone may do with a key, if the conditions of each Allow and of no Deny hold."""
    policy = compile_bucket_policy(text, bucket) if text else None

    def is_open(action: str, key: bytes) -> bool:
        resource = f"{BUCKET_ARN}{bucket}/{key.decode(errors='replace')}"
        effects = {
            one.is_allow
            for one in (policy.on(action) if policy else ())
            if EVERYONE in (one.principals or ())
            and one.resources.matches(resource, no_values) != one.excludes_resources
            and (one.is_allow or all(test.key == "aws:principaltype" for test in one.conditions))
        }
        return effects == {True}

    actions = ("s3:getobject", "s3:getobjectversion", "s3:putobject", "s3:deleteobject")
    return lambda key: {action for action in actions if is_open(action, key)}


def _expiries(rule: Rule, history: list[Version]) -> Iterator[int]:
    """Yield the times from which a rule expires versions of one key, which are oldest first."""
    current, noncurrent = rule.expiration, rule.noncurrent_expiration
    if current and history and _is_selected(rule, history[-1]):
        if current.days is not None:
            yield history[-1].mtime + current.days * MS_PER_DAY
        elif current.date is not None:
            yield current.date
    for position in range(len(history) - 1 - (noncurrent.retained or 0)) if noncurrent else ():
        if noncurrent and _is_selected(rule, history[position]):
            yield history[position + 1].mtime + (noncurrent.days or 0) * MS_PER_DAY


def _is_selected(rule: Rule, version: Version) -> bool:
    """Tags that the source does not list count as a match."""
    wanted = rule.filter
    return (
        not version.is_marker
        and (
            version.tags is None
            or set(wanted.tags) <= set(parse_qsl(version.tags, keep_blank_values=True))
        )
        and (wanted.larger_than is None or version.size > wanted.larger_than)
        and (wanted.smaller_than is None or version.size < wanted.smaller_than)
    )
