"""OIDC client secrets of the console. The file is read on each use, so it can change while the server runs."""

from __future__ import annotations

from pathlib import Path

import aiofiles

from objstore.config.text import decode, plain

__all__ = ["secret_for"]


async def secret_for(file: Path | None, issuer: str) -> str:
    """Return the client secret for an issuer URL, or an empty string if the file has none. Raises `OSError`."""
    if file is None:
        return ""
    try:
        async with aiofiles.open(file, "rb") as opened:
            text = decode(await opened.read())
    except ValueError as error:
        msg = f"issuer_secrets_file: {file}: {error}"
        raise OSError(msg) from error
    for line in text.splitlines():
        url, *secret = plain(line).split(maxsplit=1) or [""]
        if url.rstrip("/") == issuer.rstrip("/"):
            return plain("".join(secret))
    return ""
