"""A stopped MinIO installation: the buckets, versions and system files of all its erasure sets and pools."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from objstore.config.minio.volumes import expand
from objstore.config.volumes import MINIO_NAME
from objstore.importer.minio.drives import Topology, identify
from objstore.importer.minio.erasure import ErasureSet
from objstore.importer.minio.files import APPLE_DOUBLE, in_system_entry
from objstore.importer.minio.layout import Finding, Layout, Record
from objstore.importer.minio.objects import StoredObject
from objstore.importer.minio.plain import PlainFiles
from objstore.importer.options import MinioDrives, Secrets
from objstore.importer.records import ItemError
from objstore.importer.report import display_text
from objstore.model.limits import MIB
from objstore.model.startup import StartupError
from objstore.model.stored_form import CompressionSetting
from objstore.replication import isal

__all__ = ["Installation", "KeyState", "open_installation"]

_SYSTEM_FILE_BYTES_MAX: Final = 64 * MIB


class _Decommission(msgspec.Struct):
    is_complete: bool = msgspec.field(name="cmp", default=False)


class _Pool(msgspec.Struct):
    arguments: str = msgspec.field(name="cl")
    decommission: _Decommission | None = msgspec.field(name="dec", default=None)

    def count_drives(self) -> int:
        with suppress(ValueError):
            return sum(len(expand(word)) for word in self.arguments.split())
        return 0


class _Pools(msgspec.Struct):
    pools: list[_Pool] = msgspec.field(name="pls")


class KeyState(NamedTuple):
    """The readable versions of a key by ID, newest first, and what there is to report."""

    versions: dict[str, StoredObject]
    findings: list[Finding]

    def require_complete(self) -> None:
        for finding in self.findings:
            if finding.is_failure:
                raise ItemError(finding.reason)


def open_installation(drives: MinioDrives) -> Installation:
    """Raises `StartupError`."""
    try:
        topology = identify(drives.paths)
        if any(len(ids) > 1 for ids in topology.sets):
            isal.require()
        return Installation(topology, drives.secrets)
    except ImportError as error:
        raise StartupError(str(error), next_step="read erasure-coded drives on Linux") from error
    except OSError as error:
        raise StartupError(
            f"{error.filename} cannot be read: {error.strerror}",
            next_step="run as MinIO's user or as root",
        ) from error


class Installation:
    """Implements `SystemFiles`. All methods block, and can run in several threads."""

    def __init__(self, topology: Topology, secrets: Secrets) -> None:
        self.id, self.secrets = topology.id, secrets
        self.warnings = topology.warnings
        self.gaps: list[str] = []
        """Reasons for which the drives may lack keys without a trace."""
        self._sets = [ErasureSet(drives, len(ids)) for ids, drives in sorted(topology.sets.items())]
        self._layouts: list[Layout] = (
            [PlainFiles(topology.plain)] if topology.plain else [*self._sets]
        )
        directories = [layout.buckets() for layout in self._layouts]
        self._check_sets()
        self._check_pools(topology)
        self._buckets = self._choose_buckets(directories)

    def buckets(self) -> list[str]:
        return self._buckets

    def listing(self, bucket: str) -> Iterator[KeyState]:
        """A key that several pools have comes once for each."""
        for layout in self._layouts:
            for key in layout.keys(bucket, b""):
                yield KeyState({}, [key]) if isinstance(key, Finding) else self.find(bucket, key)

    def find(self, bucket: str, key: bytes) -> KeyState:
        found = [one for layout in self._layouts for one in layout.versions(bucket, key)]
        state = KeyState({}, [one for one in found if isinstance(one, Finding)])
        records = [one for one in reversed(found) if isinstance(one, Record)]
        seen = set[str]()
        for record in sorted(records, key=lambda one: -one.mtime_ns):
            try:
                if record.version_id not in seen:  # An interrupted move leaves it in two pools.
                    seen.add(record.version_id)
                    stored = StoredObject(bucket, key, record, self.secrets)
                    state.versions[record.version_id] = stored
            except ItemError as error:
                state.findings.append(Finding(key, str(error), record.version_id))
        return state

    def sizes(self, compression: CompressionSetting) -> Iterator[int]:
        """Yield the size that every readable version will have at the destination."""
        for bucket in self._buckets:
            for state in self.listing(bucket):
                yield from (one.stored_size(compression) for one in state.versions.values())

    def read(self, path: str) -> bytes | None:
        state = self.find(MINIO_NAME, path.encode(errors="surrogateescape"))
        state.require_complete()
        stored = next(iter(state.versions.values()), None)
        if stored is None or stored.version.is_marker:
            self.require_all_drives()
            return None
        if stored.version.size > _SYSTEM_FILE_BYTES_MAX:
            raise ItemError(f"{path} is larger than 64 MiB")
        stored.choose_proof(doubts_etag=False)
        return b"".join(stored.read_verified())

    def paths(self, prefix: str) -> Iterator[str]:
        self.require_all_drives()
        for layout in self._layouts:
            for key in layout.keys(MINIO_NAME, prefix.encode()):
                if isinstance(key, bytes):
                    path = key.decode(errors="surrogateescape")
                    if not in_system_entry(key) or self._is_record(path):
                        yield path
                elif key.is_failure:
                    raise ItemError(f"{MINIO_NAME}/{display_text(key.key)}: {key.reason}")

    def _is_record(self, path: str) -> bool:
        """Tell MinIO's files from those of a NAS or a file manager. A user or a group can have a name such as `._svc`."""
        try:
            return path.endswith(".json") and not (self.read(path) or b"").startswith(APPLE_DOUBLE)
        except ItemError:
            return True  # The reader of the record reports it.

    def require_all_drives(self) -> None:
        if self.gaps:
            raise ItemError("a part of the installation is missing")

    def damage(self) -> Iterator[str]:
        """Describe the drives on which reads have found damage so far."""
        for drive in (drive for one in self._sets for drive in one.drives if drive.faults):
            example = display_text(drive.first_fault)
            yield f"{drive.path} has missing or damaged shards, such as one of {example} ({drive.faults:,} found)"

    def _check_sets(self) -> None:
        for one in self._sets:
            name = f"the erasure set of {one.drives[0].path}" if one.drives else "an erasure set"
            if not one.has_quorum:
                self.gaps.append(
                    f"{name} has fewer than half of its {one.size} drives, so its objects are missing; name all drives"
                )
            elif len(one.drives) < one.size:
                self.warnings.append(f"{name} has only {len(one.drives)} of its {one.size} drives")

    def _check_pools(self, topology: Topology) -> None:
        """`format.json` describes only the drive's own pool."""
        pools = self._pools()
        if topology.is_inferred:
            cause = f"no drive has a readable {MINIO_NAME}/format.json"
            if len(pools) == 1 and pools[0].count_drives() == self._sets[0].size:
                self.warnings.append(f"{cause}, so their order is taken from the objects")
            else:
                self.gaps.append(
                    f"{cause}, so only the objects of one erasure set can be recovered"
                )
        active = [one for one in pools if not (one.decommission and one.decommission.is_complete)]
        names = ", ".join(one.arguments for one in active)
        if topology.pools < len(active):
            self.gaps.append(f"a pool is missing; name the drives of all pools: {names}")
        elif topology.pools < len(pools):
            self.warnings.append(f"a pool was decommissioned; check that you named these: {names}")

    def _pools(self) -> list[_Pool]:
        try:
            data = self.read("pool.bin") if self._sets and not self.gaps else None
            return msgspec.msgpack.decode(data[4:], type=_Pools).pools if data else []
        except (ItemError, msgspec.DecodeError, ValueError, RecursionError):
            self.warnings.append("the list of pools is damaged; check that you named all drives")
            return []

    def _choose_buckets(self, directories: list[dict[str, bool]]) -> list[str]:
        chosen = []
        for name in sorted(set().union(*directories)):
            is_live = any(one.get(name) for one in directories)
            with suppress(ItemError):
                is_live = is_live or self.read(f"buckets/{name}/.metadata.bin") is not None
            if is_live:
                chosen.append(name)
            else:
                self.warnings.append(f"skipped the bucket {name}: only stale drives have it")
        return chosen
