"""The library of the web console is what its makers published."""

from __future__ import annotations

import json

import pytest

from tests.needs import CLIENTS_CACHE, ROOT, require

LOCK = ROOT / "tests" / "clients" / "javascript" / "package-lock.json"


@pytest.mark.system
def test_the_vendored_sources_are_the_published_ones():
    """An edit among a thousand lines of others would be found by nobody; npm has checked the hash of what it installed."""
    require("javascript")
    import vendor

    locked = json.loads(LOCK.read_text(encoding="utf-8"))["packages"][f"node_modules/{vendor.NAME}"]
    assert (locked["version"], locked["integrity"]) == (vendor.VERSION, f"sha512-{vendor.SHA512}")
    published = CLIENTS_CACHE / "javascript" / "node_modules" / vendor.NAME
    ours = vendor.VENDOR / vendor.NAME
    known = {str(path.relative_to(ours)) for path in ours.rglob("*") if path.is_file()}
    assert {"src/index.js", "hooks/src/index.js", "LICENSE"} < known
    for path in known:
        text = (published / path).read_text(encoding="utf-8")
        assert (ours / path).read_text(encoding="utf-8") == vendor.complete(path, text, known), path
