"""The web console, built on Starlette. DESIGN.md documents its routes and those of the admin API."""

from __future__ import annotations

from pathlib import Path
from typing import Final

__all__ = ["API_PATH", "PAGE_NAME", "WEB", "has_page"]

WEB: Final = Path(__file__).with_name("web")
"""The page and its modules."""
PAGE_NAME: Final = "index.html"
API_PATH: Final = b"/_/api/"
"""Where the admin API is on the port of S3."""


def has_page() -> bool:
    return (WEB / PAGE_NAME).exists()
