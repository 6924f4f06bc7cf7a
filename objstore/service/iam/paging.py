"""Pagination of IAM list actions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from objstore.service.iam.call import Answer, IamCall
from objstore.service.iam.records import Entity

__all__ = ["entities_of", "page_of"]


def page_of(call: IamCall, element: str, items: Iterable[tuple[str, Any]], **more: Any) -> Answer:
    """Return one page of a listing; each item comes with the name by which the next page finds its place."""
    after, limit = call.parameters.page()
    placed = [(name.lower(), shown) for name, shown in items]
    left: Sequence[tuple[str, Any]] = sorted(
        (item for item in placed if item[0] > after), key=lambda item: item[0]
    )
    answer = {
        **more,
        element: [shown for _, shown in left[:limit]],
        "IsTruncated": len(left) > limit,
    }
    if len(left) > limit:
        answer["Marker"] = left[limit - 1][0]
    return answer


def entities_of(
    call: IamCall,
    element: str,
    entities: Iterable[Entity],
    describe: Callable[[IamCall, Entity], Answer],
) -> Answer:
    """Return one page of users, groups or roles, of those below a path where the request names one."""
    prefix = call.parameters.get("PathPrefix") or "/"
    found = [(one.name, describe(call, one)) for one in entities if one.path.startswith(prefix)]
    return page_of(call, element, found)
