"""The work of `objstore-node review-minio`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from objstore.config.volumes import volume_of
from objstore.drive_management.minio_notes import ACKNOWLEDGED
from objstore.minio_takeover import findings, importing, state
from objstore.minio_takeover.translation import translate

__all__ = ["review"]


async def review(
    directories: Sequence[Path], *, acknowledge: bool
) -> tuple[list[str], list[str], list[str]]:
    """Return the open findings, the acknowledged ones, and what would stop the import."""
    current, record = state.read_state(directories)
    if current is not state.State.SHARED:
        state.refuse(state.IMPORT_REFUSALS, current, directories)
    if current in (state.State.MINIO, state.State.IMPORTING):
        state.refuse(state.START_REFUSALS if acknowledge else {}, current, directories)
        environ = {**os.environ, "OBJSTORE_IMPORT_MINIO": "true"}
        server = translate([str(volume_of(one)) for one in directories], {}, environ)
        differences, obstacles = await importing.try_import(server.settings, server.targets)
        return differences, [], obstacles
    store = findings.Findings(directories, record)
    await store.compare()
    texts, known = [one.text for one in store.all()], ACKNOWLEDGED.read(directories)
    if acknowledge:
        ACKNOWLEDGED.write(directories, known := texts)
    return [one for one in texts if one not in known], [one for one in texts if one in known], []
