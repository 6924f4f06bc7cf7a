"""Parser and validation of the LifecycleConfiguration document (s3 rules 6.6.1 to 6.6.3).

A condition that is dropped makes a rule delete more than its author meant. The parser therefore rejects every element that it
does not know, at any depth. Errors have AWS's codes, and their messages name the rule.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import count, pairwise
from typing import Final

from msgspec import msgpack
from msgspec.structs import replace

from objstore.model.errors import (
    BadRequestError,
    InvalidArgument,
    MalformedXml,
    ObjstoreError,
)
from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.lifecycle.actions import CLASS_ORDER
from objstore.model.lifecycle.rules import (
    Expiration,
    Filter,
    FilterForm,
    Lifecycle,
    NoncurrentAction,
    Rule,
    Transition,
)
from objstore.model.limits import KEY_BYTES_MAX, LIFECYCLE_RULES_MAX
from objstore.model.objects import Tags
from objstore.s3.minio_extensions import without_extensions
from objstore.s3.objects.tagging import tag_set_of
from objstore.s3.syntax.xml import Element

__all__ = ["parse_lifecycle", "parse_prefix", "parse_time"]

_CONDITIONS: Final = ("Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan")
_NONCURRENT: Final = ("NoncurrentDays", "NewerNoncurrentVersions")
_ACTIONS: Final = {
    "Expiration": ("Days", "Date", "ExpiredObjectDeleteMarker"),
    "Transition": ("Days", "Date", "StorageClass"),
    "NoncurrentVersionExpiration": _NONCURRENT,
    "NoncurrentVersionTransition": (*_NONCURRENT, "StorageClass"),
    "AbortIncompleteMultipartUpload": ("DaysAfterInitiation",),
}
_CHILDREN: Final[dict[str, tuple[str, ...]]] = {
    "Rule": ("ID", "Status", "Prefix", "Filter", *_ACTIONS),
    "Filter": (*_CONDITIONS, "And"),
    "And": _CONDITIONS,
    "Tag": ("Key", "Value"),
    **_ACTIONS,
}
"""The elements that each element may contain. All others contain text."""
_REPEATABLE: Final = frozenset({"Tag", "Transition", "NoncurrentVersionTransition"})

_ID_LENGTH_MAX: Final = 255
_RETAINED_MAX: Final = 100
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,19}")
_BOOLEANS: Final = {"true": True, "1": True, "false": False, "0": False}
_TIME: Final = re.compile(
    r"\d{4}-\d\d-\d\d(T\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)?)?", re.ASCII
)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def parse_lifecycle(root: Element) -> Lifecycle:
    for child in root.children:
        if child.name != "Rule":
            raise MalformedXml(f"{root.name} can contain only Rule elements, not {child.name}.")
    if not 1 <= len(root.children) <= LIFECYCLE_RULES_MAX:
        raise MalformedXml(
            f"A lifecycle configuration must have 1 to {LIFECYCLE_RULES_MAX} rules, not {len(root.children)}."
        )
    rules = []
    for number, written in enumerate(root.children, 1):
        try:
            element = without_extensions(written)
            _check_structure(element)
            rules.append(_rule(element))
        except ObjstoreError as error:
            raise type(error)(f"{error.message} (rule {number})", **error.detail) from None
    return Lifecycle(tuple(_with_unique_ids(rules)))


def parse_time(text: str) -> Instant | None:
    """Return an ISO 8601 date or time, which is in UTC unless it has an offset. None if it is invalid or before 1970."""
    if _TIME.fullmatch(text) is None:
        return None
    try:
        moment = datetime.fromisoformat(text)
        elapsed = moment.replace(tzinfo=moment.tzinfo or UTC).astimezone(UTC) - _EPOCH
    except (ValueError, OverflowError):
        return None
    return Instant(elapsed // timedelta(milliseconds=1)) if elapsed >= timedelta() else None


def _check_structure(element: Element) -> None:
    name = element.name
    if name in _CHILDREN and element.text.strip():
        raise MalformedXml(f"{name} must contain elements, not text.")
    seen = set()
    for child in element.children:
        if child.name not in _CHILDREN.get(name, ()):
            raise MalformedXml(f"{name} cannot contain {child.name}.")
        if child.name in seen and child.name not in _REPEATABLE:
            raise MalformedXml(f"{name} can contain only one {child.name}.")
        seen.add(child.name)
        _check_structure(child)


def _invalid(name: str, expected: str, text: str | None) -> MalformedXml:
    found = "is missing" if text is None else f'is "{text[:64]}"'
    return MalformedXml(f"{name} {found}, but must be {expected}.")


def _rule(element: Element) -> Rule:
    rule_id = element.text_of("ID") or ""
    if len(rule_id) > _ID_LENGTH_MAX:
        raise InvalidArgument(
            f"ID length should not exceed allowed limit of {_ID_LENGTH_MAX}", argument_name="ID"
        )
    status = element.text_of("Status")
    if status not in {"Enabled", "Disabled"}:
        raise _invalid("Status", "Enabled or Disabled", status)
    expiration = element.child("Expiration")
    noncurrent = element.child("NoncurrentVersionExpiration")
    abort = element.child("AbortIncompleteMultipartUpload")
    rule = Rule(
        rule_id,
        status == "Enabled",
        _filter(element),
        None if expiration is None else _expiration(expiration),
        tuple(map(_transition, element.children_named("Transition"))),
        None if noncurrent is None else _noncurrent(noncurrent),
        tuple(map(_noncurrent, element.children_named("NoncurrentVersionTransition"))),
        None if abort is None else _abort_days(abort),
    )
    if not any(child.name in _ACTIONS for child in element.children):
        raise BadRequestError("At least one action needs to be specified in a rule")
    _check_filter_fits_actions(rule)
    _check_current_order(rule)
    _check_noncurrent_order(rule)
    return rule


def _with_unique_ids(rules: Sequence[Rule]) -> Iterator[Rule]:
    """Reject duplicate IDs and derive missing ones from the rule, so that a dry run shows the IDs that a Put would store."""
    taken: set[str] = set()
    for rule in rules:
        if rule.rule_id and rule.rule_id in taken:
            raise InvalidArgument(
                "Rule ID must be unique. Found same ID for more than one rule",
                argument_name="ID",
                argument_value=rule.rule_id,
            )
        taken.add(rule.rule_id)
    for position, rule in enumerate(rules):
        if rule.rule_id:
            yield rule
            continue
        digests = (hashlib.sha256(msgpack.encode((rule, position, n))) for n in count())
        rule_id = next(name for digest in digests if (name := digest.hexdigest()[:20]) not in taken)
        yield replace(rule, rule_id=rule_id)


# --- filters


def _filter(rule: Element) -> Filter:
    """Read the conditions of a rule. `mc` adds an empty `Filter` to each rule that has the deprecated `Prefix`."""
    element, prefix = rule.child("Filter"), parse_prefix(rule)
    if element is None and prefix is None:
        raise MalformedXml("A rule must have a Filter. An empty Filter selects all objects.")
    if element is None:
        return Filter(FilterForm.RULE, prefix)
    wanted = _conditions(element)
    if prefix is None:
        return wanted
    if wanted not in {Filter(), Filter(prefix="")}:
        raise MalformedXml("A rule cannot have both Filter and Prefix.")
    return Filter(FilterForm.RULE, prefix)


def _conditions(element: Element) -> Filter:
    if len(element.children) > 1:
        raise MalformedXml("Filter can contain only one condition. Combine several in And.")
    combined = element.child("And")
    if combined is not None and not combined.children:
        raise MalformedXml("And must contain conditions.")
    holder = element if combined is None else combined
    larger = _integer(holder, "ObjectSizeGreaterThan", least=0, bits=63)
    smaller = _integer(holder, "ObjectSizeLessThan", least=1, bits=63)
    if larger is not None and smaller is not None and larger >= smaller:
        raise BadRequestError("'ObjectSizeLessThan' must be greater than 'ObjectSizeGreaterThan'.")
    return Filter(FilterForm(holder.name), parse_prefix(holder), _tags(holder), larger, smaller)


def parse_prefix(parent: Element) -> str | None:
    prefix = parent.text_of("Prefix")
    if prefix is not None and len(prefix.encode()) > KEY_BYTES_MAX:
        raise BadRequestError(f"The maximum size of a prefix is {KEY_BYTES_MAX}")
    return prefix


def _tags(parent: Element) -> Tags:
    """Read the tag conditions. A tag without `Value` matches an empty value."""
    tags = parent.children_named("Tag")
    keys = [tag.text_of("Key") for tag in tags]
    if None in keys:
        raise MalformedXml("Tag must contain Key.")
    if len(set(keys)) < len(keys):
        raise BadRequestError("Duplicate Tag Keys are not allowed.")
    complete = tuple(
        tag if tag.child("Value") else replace(tag, children=(*tag.children, Element("Value")))
        for tag in tags
    )
    return tag_set_of(Element("TagSet", children=complete))


# --- actions


def _expiration(element: Element) -> Expiration:
    days, date = _integer(element, "Days", least=1), _date(element)
    markers = None
    if (text := element.text_of("ExpiredObjectDeleteMarker")) is not None:
        markers = _BOOLEANS.get(text.strip())
        if markers is None:
            raise _invalid("ExpiredObjectDeleteMarker", "true or false", text)
    if sum(value is not None for value in (days, date, markers)) != 1:
        raise MalformedXml(
            "Expiration must have exactly one of Days, Date and ExpiredObjectDeleteMarker. "
            "Days and Date also remove expired delete markers."
        )
    return Expiration(days, date, markers)


def _transition(element: Element) -> Transition:
    """Read a transition. Missing days count as 0, because MinIO's clients omit that value."""
    days, date = _integer(element, "Days", least=0), _date(element)
    if days is not None and date is not None:
        raise MalformedXml("Transition cannot have both Days and Date.")
    return Transition(_target(element), days or 0 if date is None else None, date)


def _noncurrent(element: Element) -> NoncurrentAction:
    """Read either noncurrent action. As in MinIO, `NewerNoncurrentVersions` alone is enough."""
    is_transition = element.name == "NoncurrentVersionTransition"
    days = _integer(element, "NoncurrentDays", least=0 if is_transition else 1)
    retained = _integer(element, "NewerNoncurrentVersions", least=1)
    if days is None and retained is None:
        if not is_transition:
            raise MalformedXml(f"{element.name} must have NoncurrentDays.")
        days = 0
    if retained is not None and retained > _RETAINED_MAX:
        raise InvalidArgument(
            f"'NewerNoncurrentVersions' for {element.name} action must be at most {_RETAINED_MAX}",
            argument_name="NewerNoncurrentVersions",
            argument_value=retained,
        )
    return NoncurrentAction(days, retained, _target(element) if is_transition else "")


def _abort_days(element: Element) -> int:
    days = _integer(element, "DaysAfterInitiation", least=1)
    if days is None:
        raise MalformedXml(f"{element.name} must have DaysAfterInitiation.")
    return days


def _target(element: Element) -> str:
    name = element.text_of("StorageClass") or ""
    if name not in CLASS_ORDER[1:]:
        raise MalformedXml(
            f"StorageClass must be one of {', '.join(CLASS_ORDER[1:])}. Remote tiers are not supported."
        )
    return name


def _integer(parent: Element, name: str, *, least: int, bits: int = 31) -> int | None:
    text = parent.text_of(name)
    if text is None:
        return None
    if _INTEGER.fullmatch(text.strip()) is None or int(text.strip()).bit_length() > bits:
        raise _invalid(name, f"an integer below {2**bits}", text)
    value = int(text.strip())
    if value < least:
        place = f"{parent.name} action" if parent.name in _ACTIONS else "Filter"
        raise InvalidArgument(
            f"'{name}' for {place} must be a {'positive' if least else 'nonnegative'} integer",
            argument_name=name,
            argument_value=value,
        )
    return value


def _date(parent: Element) -> Instant | None:
    text = parent.text_of("Date")
    if text is None:
        return None
    date = parse_time(text.strip())
    if date is None:
        raise _invalid("Date", "an ISO 8601 date such as 2030-01-31T00:00:00Z", text)
    if date % MS_PER_DAY:
        raise InvalidArgument(
            "'Date' must be at midnight GMT", argument_name="Date", argument_value=text
        )
    return date


# --- combinations within a rule


def _check_filter_fits_actions(rule: Rule) -> None:
    wanted = rule.filter
    if wanted.form is FilterForm.RULE and any(step.retained for step in rule.noncurrent_actions):
        raise BadRequestError("NewerNoncurrentVersions requires Filter instead of Prefix.")
    if not wanted.tags and not wanted.has_size_bound:
        return
    condition = "Tags" if wanted.tags else "Object Size"
    if rule.abort_upload_days is not None:
        raise BadRequestError(
            f"AbortIncompleteMultipartUpload cannot be specified with {condition}."
        )
    if rule.expiration is not None and rule.expiration.removes_lone_markers:
        raise BadRequestError(f"ExpiredObjectDeleteMarker cannot be specified with {condition}.")


def _check_current_order(rule: Rule) -> None:
    steps = [(step.storage_class, step.days, step.date) for step in rule.transitions]
    if rule.expiration is not None and rule.expiration.removes_lone_markers is None:
        steps.append(("", rule.expiration.days, rule.expiration.date))
    if len({days is None for _, days, _ in steps}) > 1:
        raise BadRequestError(
            "Found mixed 'Date' and 'Days' based Expiration and Transition actions in lifecycle rule"
        )
    field = "Date" if steps and steps[0][1] is None else "Days"
    _check_order([(target, days or date or 0) for target, days, date in steps], field, "")


def _check_noncurrent_order(rule: Rule) -> None:
    steps = [(step.storage_class, step.days) for step in rule.noncurrent_actions]
    _check_order(steps, "NoncurrentDays", "NoncurrentVersion")


def _check_order(steps: Sequence[tuple[str, int | None]], field: str, kind: str) -> None:
    """Require that colder classes come later, and the expiration, which has no class, last."""
    ordered = sorted(steps, key=lambda step: (*CLASS_ORDER, "").index(step[0]))
    for (warmer, earlier), (colder, later) in pairwise(ordered):
        if warmer == colder:
            raise BadRequestError(
                f"'StorageClass' must be different for '{kind}Transition' actions in same 'Rule'"
            )
        if earlier is not None and later is not None and later <= earlier:
            action = (
                f"{kind}Transition action to {colder}" if colder else f"{kind}Expiration action"
            )
            raise InvalidArgument(
                f"'{field}' in the {action} must be greater than '{field}' in the {kind}Transition action to {warmer}",
                argument_name=field,
            )
