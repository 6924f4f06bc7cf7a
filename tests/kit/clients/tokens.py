"""Signs JSON Web Tokens with any release of PyJWT that the wheel accepts."""

from __future__ import annotations

from typing import Any

import jwt

__all__ = ["sign"]


def sign(
    claims: dict[str, Any], key: Any, algorithm: str, headers: dict[str, Any] | None = None
) -> str:
    if hasattr(jwt, "Key"):  # since release 2.16
        key = jwt.Key.load(key, algorithm)
    return jwt.encode(claims, key, algorithm, headers)
