"""The index that finds the lifecycle rules for an object, at a cost that hardly depends on the number of rules.

A binary search finds the rules by prefix. Objects that the size and tag conditions cannot tell apart share one cached result,
which omits the rules that never act first.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Final, TypeAlias

from objstore.model.lifecycle.rules import Filter, Lifecycle, Rule
from objstore.model.objects import Tags

__all__ = ["PrefixGroup", "group_of"]

_CACHED_MAX: Final = 4096
"""Results for one configuration."""

_Cache: TypeAlias = dict[tuple[bytes, int, Tags], tuple[Rule, ...]]


def group_of(lifecycle: Lifecycle, key: bytes) -> PrefixGroup | None:
    """Return the group with the longest prefix of a key, or None if no enabled rule has one."""
    index: tuple[list[bytes], list[PrefixGroup]] | None = lifecycle.__dict__.get("index")
    if index is None:
        index = lifecycle.__dict__["index"] = _build(lifecycle.rules)
    prefixes, groups = index
    position = bisect_right(prefixes, key)
    # Every prefix of the key is also a prefix of the last entry that does not sort after the key.
    return _enclosing(groups[position - 1] if position else None, key)


def _build(rules: Iterable[Rule]) -> tuple[list[bytes], list[PrefixGroup]]:
    by_prefix: dict[bytes, list[Rule]] = {}
    for rule in rules:
        if rule.is_enabled:
            by_prefix.setdefault((rule.filter.prefix or "").encode(), []).append(rule)
    prefixes = sorted(by_prefix)
    groups: list[PrefixGroup] = []
    cache: _Cache = {}
    for prefix in prefixes:
        parent = _enclosing(groups[-1] if groups else None, prefix)
        groups.append(PrefixGroup(prefix, by_prefix[prefix], parent, cache))
    return prefixes, groups


def _enclosing(group: PrefixGroup | None, key: bytes) -> PrefixGroup | None:
    while group is not None and not key.startswith(group.prefix):
        group = group.parent
    return group


class PrefixGroup:
    """The enabled rules of one prefix and of all shorter prefixes of it."""

    def __init__(
        self, prefix: bytes, rules: list[Rule], parent: PrefixGroup | None, cache: _Cache
    ) -> None:
        self.prefix = prefix
        self.parent = parent
        self.own_rules = rules
        self._cache = cache

    def rules(self) -> Iterator[Rule]:
        group: PrefixGroup | None = self
        while group is not None:
            yield from group.own_rules
            group = group.parent

    @cached_property
    def retained_counts(self) -> tuple[int, ...]:
        steps = (step for rule in self.rules() for step in rule.noncurrent_actions)
        return tuple(sorted({step.retained for step in steps if step.retained}))

    @cached_property
    def has_noncurrent_actions(self) -> bool:
        return any(rule.noncurrent_actions for rule in self.rules())

    @cached_property
    def tags(self) -> frozenset[tuple[str, str]]:
        return frozenset(tag for rule in self.rules() for tag in rule.filter.tags)

    @cached_property
    def _size_bounds(self) -> list[int]:
        pairs = ((rule.filter.larger_than, rule.filter.smaller_than) for rule in self.rules())
        return sorted({bound for pair in pairs for bound in pair if bound is not None})

    def matching(self, size: int, tags: Tags) -> tuple[Rule, ...]:
        """Return the rules that can decide an action for an object."""
        band = bisect_left(self._size_bounds, size) + bisect_right(self._size_bounds, size)
        named = tuple(sorted(self.tags.intersection(tags))) if tags else ()
        found = self._cache.get((self.prefix, band, named))
        if found is None:
            if len(self._cache) >= _CACHED_MAX:
                self._cache.clear()
            found = _decisive(rule for rule in self.rules() if _meets(rule.filter, size, named))
            self._cache[self.prefix, band, named] = found
        return found


def _meets(wanted: Filter, size: int, tags: Tags) -> bool:
    return (
        (wanted.larger_than is None or size > wanted.larger_than)
        and (wanted.smaller_than is None or size < wanted.smaller_than)
        and all(tag in tags for tag in wanted.tags)
    )


def _decisive(rules: Iterable[Rule]) -> tuple[Rule, ...]:
    """Return the rules that have the earliest of some kind of step. The lowest rule ID decides a tie."""
    earliest: dict[object, tuple[int, str, Rule]] = {}
    for rule in rules:
        for kind, when in _steps(rule):
            known = earliest.get(kind)
            if known is None or (when, rule.rule_id) < known[:2]:
                earliest[kind] = (when, rule.rule_id, rule)
    return tuple({id(rule): rule for _, _, rule in earliest.values()}.values())


def _steps(rule: Rule) -> Iterator[tuple[object, int]]:
    """Yield the kind and the days or date of each action. Steps of one kind differ only in when they are due."""
    is_sized = rule.filter.has_size_bound
    if (end := rule.expiration) is not None:
        yield ("expire", end.days is None, end.removes_lone_markers), end.days or end.date or 0
    for move in rule.transitions:
        yield ("move", move.days is None, move.storage_class, is_sized), move.days or move.date or 0
    for step in rule.noncurrent_actions:
        days = -1 if step.days is None else step.days
        yield ("noncurrent", step.retained, step.storage_class, is_sized), days
    if rule.abort_upload_days is not None:
        yield "abort", rule.abort_upload_days
