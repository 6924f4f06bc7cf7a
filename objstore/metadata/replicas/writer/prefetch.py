"""Prefetching for followers on a drive that seeks, so that an acknowledgement waits for one lookup instead of a transaction."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress

import apsw

from objstore.metadata.replicas.partition import PartitionReplica
from objstore.metadata.replicas.writer.apply_speed import SEEKING_GROUP_COMMANDS
from objstore.metadata.replicas.writer.backlog import ApplyBacklog
from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.applier import keys_of
from objstore.model.errors import ObjstoreError

__all__ = ["Prefetcher"]


class Prefetcher:
    """Reads the pages of the oldest backlog's next group of entries into the cache. Use it between transactions."""

    def __init__(self, connection: apsw.Connection, backlog: ApplyBacklog) -> None:
        self._connection = connection
        self._backlog = backlog
        self._lookups: Iterator[None] | None = None

    @property
    def is_due(self) -> bool:
        return bool(self._backlog.lagging) and self._backlog.pace.is_seeking

    def advance(self, has_events: Callable[[], bool]) -> None:
        """Look up keys until an event waits, and at least one. After the last, have the next transaction apply the group.

        Events wait for the whole group if the backlog is overdue.
        """
        backlog = self._backlog
        lookups = self._lookups = self._lookups or self._look_up(
            next(iter(backlog.lagging.values()))
        )
        with backlog.pace:
            for _ in lookups:
                if has_events() and not backlog.is_overdue:
                    return
        self._lookups = None

    def _look_up(self, replica: PartitionReplica) -> Iterator[None]:
        # Damage is reported when the entries are applied.
        with suppress(ObjstoreError, UnicodeDecodeError, apsw.CorruptError):
            group = replica.group_at(0, SEEKING_GROUP_COMMANDS)
            for bucket_id, keys in keys_of(c for _, commands, _ in group for c in commands).items():
                for key in sorted(set(keys)):
                    terms = (key, bucket_id, replica.partition)
                    self._connection.execute(sql.FIND_CURRENT, terms).fetchall()
                    yield
        if self._backlog.lagging.get(replica.partition) is replica:
            self._backlog.choose_first([replica])
