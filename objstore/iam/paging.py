"""Pagination of IAM list actions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from objstore.iam.call import Answer, IamCall, entity_element
from objstore.iam.records import Entity, Kind

__all__ = ["entities_of", "page_of"]


def page_of(call: IamCall, element: str, items: Iterable[tuple[str, Any]], **more: Any) -> Answer:
    """Return one page of a listing. Each item comes with a unique key, which orders it and serves as the marker."""
    after, limit = call.parameters.page()
    start = _position(after)
    left = sorted(
        (item for item in items if _position(item[0]) > start), key=lambda item: _position(item[0])
    )
    answer = {
        **more,
        element: [shown for _, shown in left[:limit]],
        "IsTruncated": len(left) > limit,
    }
    if len(left) > limit:
        answer["Marker"] = left[limit - 1][0]
    return answer


def _position(key: str) -> tuple[str, str]:
    """Sort without regard to case, but keep keys that differ only in case distinct."""
    return key.lower(), key


def entities_of(call: IamCall, kind: Kind, entities: Iterable[Entity]) -> Answer:
    """Return one page of the users, groups or roles that match the request's `PathPrefix`."""
    prefix = call.parameters.path_prefix()
    found = [one for one in entities if one.path.startswith(prefix)]
    elements = [(one.name, entity_element(call, kind, one)) for one in found]
    return page_of(call, f"{kind.value.capitalize()}s", elements)
