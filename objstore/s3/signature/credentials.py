"""The interface through which signature verification looks up secret keys.

It does not specify how keys are stored, but lookups must be served from memory, because signatures are verified on the event
loop. It provides no permissions.
"""

from __future__ import annotations

from typing import Protocol

__all__ = ["CredentialSource"]


class CredentialSource(Protocol):
    """A lookup of secret keys by access key."""

    def secret_of(self, access_key: str) -> str | None:
        """Return the secret of an access key in use, or None for an unknown or disabled one."""
        ...
