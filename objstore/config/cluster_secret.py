"""The cluster secret file: reads it, tolerating encodings and byte order marks, and checks its permissions."""

from __future__ import annotations

import stat
from pathlib import Path

from objstore.cluster.peers.secret import ClusterSecret, read_secrets
from objstore.config.text import decode
from objstore.model.startup import StartupError

__all__ = ["read_secret_file", "secret_file_notice"]


def read_secret_file(file: Path) -> tuple[ClusterSecret, ...]:
    """Return the secrets of a file. Raises `StartupError` that says what is wrong with it."""
    try:
        return read_secrets(decode(file.read_bytes()).replace("\ufeff", ""))
    except FileNotFoundError as error:
        raise StartupError(
            f"cluster_secret_file: there is no file {file}",
            next_step="copy the file from another node; for a new cluster, create it with "
            f"`objstore-node cluster secret > {file.name}`",
        ) from error
    except OSError as error:
        raise StartupError(f"cluster_secret_file: cannot read {file}: {error.strerror}") from error
    except ValueError as error:
        raise StartupError(f"cluster_secret_file: {file} {error}") from error


def secret_file_notice(file: Path) -> str:
    """Say what is wrong with who may read the file, or nothing: containers mount secrets so, and go on."""
    others = stat.S_IROTH | stat.S_IWOTH | stat.S_IWGRP
    if file.stat().st_mode & others:
        return f"{file} is accessible to other users, who could use it to join the cluster: chmod 600 {file}"
    return ""
