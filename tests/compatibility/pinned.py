"""The releases whose surface, formats and RPC methods are pinned."""

from __future__ import annotations

from typing import Any

from tests.compatibility import released

_SAMPLES_ONLY = ("a60ea06e",)
"""Releases from which no upgrade test starts. Move them to `RELEASES` before the next release."""
PINNED = (*released.RELEASES, *_SAMPLES_ONLY)


def section_of_all(name: str, section: str) -> dict[str, Any]:
    """Return the entries of one section of a sample from all pinned releases. Their keys are `COMMIT:KEY`."""
    return released.section_of_all(name, section) | {
        f"{commit}:{key}": value
        for commit in _SAMPLES_ONLY
        for key, value in released.load_sample(name, commit)[section].items()
    }
