"""What the console proves to issuers of tokens that it is itself with; read when it is wanted, and kept nowhere else."""

from __future__ import annotations

import asyncio
from pathlib import Path

from objstore.config.text import decode, plain

__all__ = ["secret_for"]


async def secret_for(file: Path | None, issuer: str) -> str:
    """Return the secret for the URL of an issuer; empty where the file names none. Raises `OSError`."""
    if file is None:
        return ""
    try:
        text = decode(await asyncio.to_thread(file.read_bytes))
    except ValueError as error:
        msg = f"issuer_secrets_file: {file}: {error}"
        raise OSError(msg) from error
    for line in text.splitlines():
        url, *secret = plain(line).split(maxsplit=1) or [""]
        if url.rstrip("/") == issuer.rstrip("/"):
            return plain("".join(secret))
    return ""
