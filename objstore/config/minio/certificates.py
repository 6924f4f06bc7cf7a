"""MinIO's certificate directory: TLS is on if it contains `public.crt` and `private.key`."""

from __future__ import annotations

import os
from pathlib import Path

from objstore.model.startup import StartupError

__all__ = ["certificate_directory", "tls_settings"]

_FILES = {"tls_cert": "public.crt", "tls_key": "private.key"}


def certificate_directory(certs_dir: Path | None, config_dir: Path | None) -> Path:
    """Return `--certs-dir`, else `certs` in `--config-dir`, else `~/.minio/certs`."""
    default = Path(os.path.expanduser("~/.minio/certs"))  # noqa: PTH111 - a user may have no home
    return certs_dir or (config_dir / "certs" if config_dir else default)


def tls_settings(certs_dir: Path | None, config_dir: Path | None) -> dict[str, Path]:
    """Return the TLS settings for the certificate directory.

    Raises `StartupError` where the operator seems to want TLS and the server would fall back to plain HTTP.
    """
    folder = certificate_directory(certs_dir, config_dir)
    try:
        names = {path.name for path in folder.iterdir()}
    except FileNotFoundError:
        return {}
    except OSError as error:
        if not (certs_dir or config_dir) and not os.access(folder, os.F_OK):
            return {}
        raise StartupError(
            f"cannot read the certificate directory {folder}: {error.strerror}"
        ) from error
    missing = [name for name in _FILES.values() if name not in names]
    if not missing:
        return {setting: folder / name for setting, name in _FILES.items()}
    if any(name.endswith((".crt", ".key", ".pem")) for name in names):
        raise StartupError(
            f"the certificate directory {folder} has no {' and no '.join(missing)}",
            next_step="name the certificate chain public.crt and its key private.key",
        )
    return {}
