"""Random damage to the drives of a stopped MinIO. It uses nothing of the importer."""

from __future__ import annotations

import hashlib
import json
import random
import re
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

__all__ = ["DamagedSet", "default_parity", "erasure_sets", "fingerprint"]

_FORMAT: Final = ".minio.sys/format.json"
_CORRUPTIONS: Final = ("flip", "flip at the end", "truncate", "zero")


def default_parity(drives: int) -> int:
    return min(drives // 2, 4)


def erasure_sets(drives: Iterable[Path]) -> list[list[Path]]:
    sets: dict[str, list[Path]] = {}
    for drive in drives:
        layout = json.loads((drive / _FORMAT).read_bytes())["xl"]
        members = next(members for members in layout["sets"] if layout["this"] in members)
        sets.setdefault(members[0], []).append(drive)
    return list(sets.values())


def fingerprint(drives: Iterable[Path]) -> dict[Path, tuple[int, bytes]]:
    """Return the change time and the digest of everything on the drives."""
    return {
        path: (
            path.stat().st_ctime_ns,
            hashlib.sha1(path.read_bytes()).digest() if path.is_file() else b"",
        )
        for drive in drives
        for path in (drive, *drive.rglob("*"))
    }


class DamagedSet:
    """An erasure set, of which `failures` whole drives will fail. The stale ones will return to their present state."""

    def __init__(self, drives: Sequence[Path], failures: int, rng: random.Random) -> None:
        self._rng, self._size = rng, len(drives)
        self.log: list[str] = []
        kinds = ["lost", "wiped", "bad format"] * 2
        # No quorum could tell the current state if half of the drives were stale.
        kinds += ["stale"] * min(3, (len(drives) - 1) // 2)
        chosen = rng.sample(kinds, failures)
        if chosen and "stale" in kinds and "stale" not in chosen and rng.random() < 0.6:
            chosen[0] = "stale"
        self._failed = dict(zip(rng.sample(drives, failures), chosen, strict=True))
        self._working = [drive for drive in drives if drive not in self._failed]
        self._parities: dict[Path, int] = {}
        for drive, kind in self._failed.items():
            if kind == "stale":
                shutil.copytree(drive, drive.with_suffix(".stale"))

    def damage_within_parity(self) -> None:
        """Fail the drives, and then use up the remaining parity of most keys, on different drives for each."""
        for drive, kind in self._failed.items():
            self._fail_drive(drive, kind)
        for file in sorted(self._working[0].rglob("xl.meta")):
            stated = re.findall(rb"\xa3EcN(.)", file.read_bytes(), re.DOTALL)
            parity = min([default_parity(self._size), *map(ord, stated)])
            self._parities[file.parent.relative_to(self._working[0])] = parity
        for key, parity in self._parities.items():
            spare = parity - len(self._failed)
            count = self._rng.choice((spare, spare, self._rng.randint(0, spare)))
            for drive in self._rng.sample(self._working, count):
                parts = _parts(drive / key) if self._rng.random() < 0.7 else []
                for file in parts or [drive / key / "xl.meta"]:
                    self._damage(file, self._rng.choice((*_CORRUPTIONS, "delete")))

    def damage_beyond_parity(self) -> set[tuple[str, str]]:
        """Damage a third of the keys on too many drives, and return them with their buckets.

        Some stay readable, as when the damage is in different blocks. The first one does not. No `xl.meta` is deleted, because
        that is how MinIO deletes an object.
        """
        keys = [key for key in self._parities if key.parts[0] != ".minio.sys"]
        victims = self._rng.sample(keys, (len(keys) + 2) // 3)
        for key in victims:
            count = self._rng.randint(self._parities[key] + 1, self._size) - len(self._failed)
            in_parts = self._rng.random() < 0.7
            for drive in self._rng.sample(self._working, count):
                parts = _parts(drive / key) if in_parts else []
                for file in parts or [drive / key / "xl.meta"]:
                    kinds = (*_CORRUPTIONS, "delete") if parts else _CORRUPTIONS
                    self._damage(file, self._rng.choice(kinds))
        for drive in self._working if victims else ():
            self._damage(drive / victims[0] / "xl.meta", "zero")
        return {
            (key.parts[0], "/".join(key.parts[1:]).replace("__XLDIR__", "/")) for key in victims
        }

    def _fail_drive(self, drive: Path, kind: str) -> None:
        self.log.append(f"{kind}: {drive}")
        if kind == "bad format":
            self._damage(drive / _FORMAT, self._rng.choice(("truncate", "zero", "delete")))
            return
        shutil.rmtree(drive)
        if kind == "wiped":
            drive.mkdir()
        elif kind == "stale":
            drive.with_suffix(".stale").rename(drive)

    def _damage(self, file: Path, kind: str) -> None:
        if not file.is_file() or not (data := bytearray(file.read_bytes())):
            return
        first = max(0, len(data) - 50) if kind == "flip at the end" else 0  # Inline data is last.
        offset = self._rng.randrange(first, len(data))
        self.log.append(f"{kind} (offset {offset} of {len(data)}): {file}")
        if kind == "delete":
            file.unlink()
        elif kind == "zero":
            file.write_bytes(bytes(len(data)))
        elif kind == "truncate":
            file.write_bytes(data[:offset])
        else:
            data[offset] ^= 1 << self._rng.randrange(8)
            file.write_bytes(data)


def _parts(key: Path) -> list[Path]:
    return sorted(file for file in key.glob("*/part.*") if file.is_file())
