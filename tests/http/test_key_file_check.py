"""The health report's check of the root key files."""

from __future__ import annotations

import threading

from objstore.server import root_key_manager as root_keys
from tests.http.test_setup_file import api


def test_a_key_file_that_hangs_does_not_hide_the_verdict(run, monkeypatch):
    is_asked, responds = threading.Event(), threading.Event()

    def hang(_directories):
        is_asked.set()
        responds.wait()
        return []

    async def story(web):
        monkeypatch.setattr(root_keys, "_FILES_S", 0.1)
        monkeypatch.setattr(root_keys, "read_key_copies", hang)
        try:
            report = await api(web, "GET health")
        finally:
            responds.set()
        assert is_asked.is_set()
        assert (report["health"], report["problems"]) == ("healthy", [])

    run(story)
