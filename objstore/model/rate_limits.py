"""Rate limits, and the subjects to which they apply."""

from __future__ import annotations

from typing import Literal, NamedTuple, TypeAlias

import msgspec

__all__ = ["RateLimit", "Subject", "SubjectKind"]

SubjectKind: TypeAlias = Literal["user", "role", "ldap-user", "oidc-user", "account", "bucket"]


class RateLimit(msgspec.Struct, frozen=True, array_like=True):
    """The rates of one subject on all nodes together. None means no limit."""

    requests_per_s: int | None = None
    bytes_per_s: int | None = None


class Subject(NamedTuple):
    """A principal or a bucket. The request path uses its text form, `ACCOUNT_ID/KIND/NAME`."""

    account_id: str
    """Empty for a bucket, and for the anonymous requests to one."""
    kind: str
    """A `SubjectKind`, or `anonymous` with the name of a bucket."""
    name: str

    def __str__(self) -> str:
        return "/".join(self)

    @staticmethod
    def parse(text: str) -> Subject:
        account_id, _, rest = text.partition("/")
        kind, _, name = rest.partition("/")
        return Subject(account_id, kind, name)
