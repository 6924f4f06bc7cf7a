"""Writes the list of modules that the first page of the console needs into that page: a browser then asks for all at once."""

from __future__ import annotations

import re
from pathlib import Path

__all__ = ["WEB", "page_with_preloads", "preloaded"]

WEB = Path(__file__).resolve().parents[2] / "objstore" / "console" / "web"
FIRST = ("main.js", "pages/buckets/bucket_list.js")
_IMPORT = re.compile(r"""^(?:import|export)\b[^;"']*?["'](\.[^"']+)["'];""", re.MULTILINE)
_LINK = '    <link rel="modulepreload" href="{{assets}}/{name}">\n'
_LINKS = re.compile(r' *<link rel="modulepreload"[^\n]*\n')
_SCRIPT = '    <script type="module"'


def preloaded() -> list[str]:
    """Return the modules that the first page cannot be shown without, by name."""
    found: set[Path] = set()
    left = [WEB / name for name in FIRST]
    while left:
        path = left.pop().resolve()
        if path not in found:
            found.add(path)
            left += [path.parent / name for name in _IMPORT.findall(path.read_text("utf-8"))]
    return sorted(path.relative_to(WEB).as_posix() for path in found)


def page_with_preloads(page: str) -> str:
    """Return the page with one link for each of them."""
    links = "".join(_LINK.format(name=name) for name in preloaded())
    return _LINKS.sub("", page).replace(_SCRIPT, links + _SCRIPT)


if __name__ == "__main__":
    place = WEB / "index.html"
    place.write_text(page_with_preloads(place.read_text("utf-8")), "utf-8")
