"""Pagination of IAM list actions."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from objstore.iam.call import Answer, IamCall
from objstore.iam.records import Entity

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


def entities_of(
    call: IamCall,
    element: str,
    entities: Iterable[Entity],
    describe: Callable[[IamCall, Entity], Answer],
) -> Answer:
    """Return one page of users, groups or roles, of those below a path where the request names one."""
    prefix = call.parameters.path_prefix()
    found = [(one.name, describe(call, one)) for one in entities if one.path.startswith(prefix)]
    return page_of(call, element, found)
