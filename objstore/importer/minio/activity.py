"""Detection of a MinIO server that uses the drives.

On erasure-format drives, an idle MinIO holds no lock and no open file, and a killed one leaves the same files as a running one.
So `require_stopped` looks for the process. A server in another container or on another machine shows only through its writes,
which `activity_stamp` detects.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.config.minio.variables import parse_env_file
from objstore.config.minio.volumes import expand
from objstore.config.volumes import MINIO_NAME
from objstore.model.startup import StartupError
from objstore.operating_system import machine

__all__ = ["activity_stamp", "require_stopped"]

_PROGRAM: Final = re.compile(r"minio|silo", re.IGNORECASE)
"""objstore's stand-in does not match, because its process is a shell or Python."""
_URL_HOST: Final = re.compile(r"^https?://[^/]*")
_NEXT_STEP: Final = "stop MinIO, or import from its S3 endpoint while it runs"


def require_stopped(paths: Sequence[Path]) -> None:
    """Raise `StartupError` if a MinIO server that is visible from here uses one of these drives. Never waits."""
    drives = {identity: path for path in paths if (identity := _identity(path))}
    for process in Path("/proc").glob("[0-9]*"):
        for identity in map(_identity, _volumes_of(process)):
            if identity in drives:
                cause = f"{drives[identity]} is in use by a running MinIO (process {process.name})"
                raise StartupError(cause, next_step=_NEXT_STEP)
    if locked := next(filter(_is_locked, drives.values()), None):
        cause = f"{locked} is in use by a running MinIO, which has locked {MINIO_NAME}/format.json"
        raise StartupError(cause, next_step=_NEXT_STEP)


def activity_stamp(paths: Sequence[Path]) -> object:
    """Return a value that changes when MinIO starts on these drives or writes to them, which it also does when idle.

    MinIO replaces `tmp` at each start, stages writes in it, and moves deleted data to `tmp/.trash`.
    """
    folders = ("tmp", "tmp/.trash", "buckets")
    return tuple(_modified_ns(path / MINIO_NAME / name) for path in paths for name in folders)


def _modified_ns(folder: Path) -> int | None:
    with suppress(OSError):
        # Opening the folder makes an NFS client revalidate its cached attributes.
        os.close(machine.open_file(folder, os.O_RDONLY | machine.ONLY_DIRECTORY))
        return folder.stat().st_mtime_ns
    return None


def _identity(drive: Path) -> tuple[int, int] | None:
    """Return what a drive has in common with its bind mounts, but not with its copies."""
    with suppress(OSError):
        status = (drive / MINIO_NAME).stat()
        return status.st_dev, status.st_ino
    return None


def _is_locked(drive: Path) -> bool:
    """A server of the plain-file layout holds a shared lock."""
    try:
        with (drive / MINIO_NAME / "format.json").open("rb") as file:
            machine.lock_file(file.fileno())
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _volumes_of(process: Path) -> Iterator[Path]:
    """Yield the paths that may be the drives of this process, if it is a MinIO server."""
    with suppress(OSError):
        program, *words = _strings(process / "cmdline")
        if _PROGRAM.search(Path(program).name) and {"server", "gateway"}.intersection(words):
            for word in filter(None, (*words, *_configured_volumes(process))):
                with suppress(ValueError):
                    yield from (_resolve(process, _URL_HOST.sub("", one)) for one in expand(word))


def _configured_volumes(process: Path) -> list[str]:
    variables: dict[str, str] = {}
    with suppress(OSError, ValueError):
        variables.update(entry.partition("=")[::2] for entry in _strings(process / "environ"))
        if file := variables.get("MINIO_CONFIG_ENV_FILE"):
            variables |= parse_env_file(_resolve(process, file).read_text())
    return variables.get("MINIO_VOLUMES", "").split()


def _resolve(process: Path, name: str) -> Path:
    """Return the path by which this process reaches a file that another one names."""
    if not name.startswith("/"):
        return process / "cwd" / name
    # The `root` link of another user's process is not accessible, but its mount table is.
    if (process / "mountinfo").read_bytes() == Path("/proc/self/mountinfo").read_bytes():
        return Path(name)
    return process / "root" / name.lstrip("/")


def _strings(file: Path) -> list[str]:
    return os.fsdecode(file.read_bytes()).split("\0")
