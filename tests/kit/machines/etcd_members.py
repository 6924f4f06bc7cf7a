"""A three-member etcd cluster in which one member at a time fails, and a store wrapper that injects a fault before a call."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

from objstore.etcd.client.store import EtcdControlStore
from objstore.model.errors import Unavailable
from tests.kit.machines.etcd_process import EtcdProcess
from tests.kit.machines.ports import reserved_ports

__all__ = ["EtcdMembers", "Shaken"]

_POLL_S: Final = 0.02


class EtcdMembers:
    """The members; a context manager that starts them and ends them."""

    def __init__(self, program: Path, directory: Path) -> None:
        self._reservation = ExitStack()
        first = self._reservation.enter_context(reserved_ports(3))
        peers = {f"m{number}": first + number for number in range(3)}
        self.servers = [
            EtcdProcess(program, directory / name, peers=peers, name=name) for name in sorted(peers)
        ]
        self._dead: int | None = None
        self._next = 0

    @property
    def urls(self) -> tuple[str, ...]:
        """Where clients are served."""
        return tuple(each.url for each in self.servers)

    def __enter__(self) -> Self:
        for each in self.servers:
            each.start()
        for each in self.servers:
            each.await_ready()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for each in self.servers:
            each.__exit__(kind, error, trace)
        self._reservation.close()

    async def lose_another(self, store: EtcdControlStore) -> None:
        """Bring back who is dead, kill the next one, and return when the others serve."""
        if self._dead is not None:
            # From the thread that lasts: a server ends with the one that started it.
            self.servers[self._dead].start()
            await asyncio.to_thread(self.servers[self._dead].await_ready)
        self._dead, self._next = self._next, (self._next + 1) % len(self.servers)
        await asyncio.to_thread(self.servers[self._dead].kill)
        while True:
            try:
                await store.revision()
            except Unavailable:
                await asyncio.sleep(_POLL_S)
            else:
                return


class Shaken:
    """A store before one of whose calls something happens; others wait for that."""

    def __init__(self, store: Any, shake: Callable[[], Awaitable[None]], *, at: int) -> None:
        self._store = store
        self._shake = shake
        self._calls_left = at
        self._calling = asyncio.Lock()

    def __getattr__(self, name: str) -> Any:
        """Give a method of the store; a watch goes on through everything."""
        method = getattr(self._store, name)
        return method if name == "watch" else self._in_turn(method)

    def _in_turn(self, method: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        async def call(*arguments: Any, **options: Any) -> Any:
            if self._calls_left >= 0:
                async with self._calling:
                    if self._calls_left == 0:
                        await self._shake()
                    self._calls_left -= 1
                    if self._calls_left >= 0:
                        return await method(*arguments, **options)
            return await method(*arguments, **options)

        return call
