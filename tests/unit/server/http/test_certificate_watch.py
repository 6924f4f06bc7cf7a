"""Certificates that are renewed in silence."""

from __future__ import annotations

import asyncio

from objstore.server.http.certificate_watch import see_files, watch_files


def test_new_files_behind_links_are_heard_of(tmp_path):
    """Kubernetes turns a link to a folder; nobody sends SIGHUP, and the old certificate would be served until it has expired."""
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "tls.crt").write_text(name, encoding="ascii")
    (tmp_path / "data").symlink_to("one")
    files = [tmp_path / "data" / "tls.crt"]

    async def scenario():
        heard = asyncio.Queue()
        async with asyncio.timeout(20), asyncio.TaskGroup() as group:
            work = watch_files(files, see_files(files), lambda: heard.put_nowait(1), every_s=0.001)
            watch = group.create_task(work)
            await asyncio.sleep(0.01)
            assert heard.empty()
            (tmp_path / "next").symlink_to("two")
            (tmp_path / "next").rename(tmp_path / "data")
            await heard.get()
            files[0].unlink()
            await heard.get()
            watch.cancel()

    asyncio.run(scenario())
