"""IAM actions on the tags of users, roles, managed policies and OIDC providers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from objstore.iam.call import Answer, Handler, IamCall, page_of, tag_elements
from objstore.iam.errors import LimitExceeded
from objstore.iam.parameters import TAGS_MAX
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Kind

__all__ = ["Find", "TagActions"]

Find: TypeAlias = Callable[[IamCall], Awaitable[LoadedEntity[Any]]]
"""Returns the record that a request names. Raises `NoSuchEntity`."""


class TagActions:
    """The tag actions for one kind of record. `word` is that kind in the action names."""

    def __init__(self, directory: Directory, kind: Kind, word: str, find: Find) -> None:
        self._directory = directory
        self._kind = kind
        self._word = word
        self._find = find

    def actions(self) -> dict[str, Handler]:
        return {
            f"Tag{self._word}": self._tag,
            f"Untag{self._word}": self._untag,
            f"List{self._word}Tags": self._list,
        }

    async def _tag(self, call: IamCall) -> Answer:
        held, added = await self._find(call), call.parameters.tags()
        by_key = {self._identity(tag[0]): tag for tag in (*held.record.tags, *added)}
        tags = dict(by_key.values())
        if len(tags) > TAGS_MAX:
            raise LimitExceeded(f"The number of tags has reached the maximum limit of {TAGS_MAX}.")
        return await self._save(call, held, tags)

    async def _untag(self, call: IamCall) -> Answer:
        held = await self._find(call)
        gone = set(map(self._identity, call.parameters.members("TagKeys")))
        kept = {key: value for key, value in held.record.tags if self._identity(key) not in gone}
        return await self._save(call, held, kept)

    async def _list(self, call: IamCall) -> Answer:
        tags = tag_elements((await self._find(call)).record.tags)
        return page_of(call, "Tags", [(str(tag["Key"]), tag) for tag in tags])

    def _identity(self, key: str) -> str:
        """As on AWS, tag keys of users and roles are case insensitive; those of other resources are not."""
        return key.lower() if self._kind in {Kind.USER, Kind.ROLE} else key

    async def _save(self, call: IamCall, held: LoadedEntity[Any], tags: dict[str, str]) -> Answer:
        await self._directory.update(call.account, self._kind, held, tags=tuple(tags.items()))
        return {}
