"""The object lock configuration of a bucket (s3 rules 4.16.1 to 4.16.3). No document and no operation removes it."""

from __future__ import annotations

import re
from typing import Final

from objstore.model.errors import (
    InvalidRetentionPeriod,
    MalformedXml,
    NoSuchObjectLockConfiguration,
    NotImplementedByStore,
)
from objstore.model.limits import RETENTION_DAYS_MAX, RETENTION_YEARS_MAX
from objstore.model.object_lock import LockConfiguration
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.decode.address import required
from objstore.s3.objects.object_lock import parse_mode
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.xml import Element, tag

__all__ = ["OBJECT_LOCK", "has_object_lock"]

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,10}", re.ASCII)


def has_object_lock(bucket: BucketRecord) -> bool:
    """Return whether the record shows object lock. A stale record can lack it, so only the catalog enforces it."""
    return bucket.has_configuration(OBJECT_LOCK.subresource)


def _parse(root: Element) -> LockConfiguration:
    root.only(("ObjectLockEnabled", "Rule"))
    if root.text_of("ObjectLockEnabled") != "Enabled":
        raise MalformedXml
    rule = root.child("Rule")
    if rule is None:
        return LockConfiguration()
    rule.only(("DefaultRetention",))
    default = required(rule.child("DefaultRetention"))
    if default.children_named("DefaultEventHold"):
        raise NotImplementedByStore(
            "Event holds are not implemented.", operation="DefaultEventHold"
        )
    default.only(("Mode", "Days", "Years"))
    mode, days, years = parse_mode(default), default.text_of("Days"), default.text_of("Years")
    if days is not None and years is None:
        return LockConfiguration(mode, days=_period("Days", days, RETENTION_DAYS_MAX))
    if years is not None and days is None:
        return LockConfiguration(mode, years=_period("Years", years, RETENTION_YEARS_MAX))
    raise MalformedXml


def _period(name: str, text: str, limit: int) -> int:
    if _INTEGER.fullmatch(text.strip()) is None:
        raise MalformedXml
    count = int(text)
    if count < 1:
        raise InvalidRetentionPeriod(argument_name=name, argument_value=text)
    if count > limit:
        raise invalid_argument("Default retention period is too large.", name=name, value=text)
    return count


def _render(configuration: LockConfiguration) -> str:
    enabled = tag("ObjectLockEnabled", "Enabled")
    if configuration.mode is None:
        return enabled
    days, years = configuration.days, configuration.years
    default = tag("Mode", configuration.mode.value)
    default += tag("Days", days) if days else tag("Years", years)
    return f"{enabled}<Rule><DefaultRetention>{default}</DefaultRetention></Rule>"


OBJECT_LOCK: Final = ConfigurationKind(
    subresource="object-lock",
    root="ObjectLockConfiguration",
    parse=_parse,
    render=_render,
    missing=NoSuchObjectLockConfiguration,
    codec=RecordCodec(LockConfiguration, version=1),
    setting="lock",
)
