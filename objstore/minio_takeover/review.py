"""The review of MinIO's volumes for `objstore-node review-minio`: a dry run before the import, and the findings after it."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from objstore.config.volumes import volume_of
from objstore.drive_management.minio_notes import ACKNOWLEDGED
from objstore.minio_takeover.findings import Findings
from objstore.minio_takeover.importing import dry_run
from objstore.minio_takeover.record import ImportRecord
from objstore.minio_takeover.state import (
    IMPORT_REFUSALS,
    NEEDS_IMPORT,
    START_REFUSALS,
    State,
    raise_if_refused,
    read_state,
)
from objstore.minio_takeover.translation import translate

__all__ = ["Review", "review_volumes"]


class Review(NamedTuple):
    """The result of a review, as texts for the operator."""

    findings: list[str]
    """The findings that are not acknowledged."""
    acknowledged: list[str]
    obstacles: list[str]
    """What would stop the import. Empty once it has finished."""


async def review_volumes(directories: Sequence[Path], *, acknowledge: bool) -> Review:
    """Return what differs between MinIO and a server on these data directories. Raises `StartupError` or `OSError`.

    With `acknowledge`, all current findings are recorded as acknowledged. That needs a finished import.
    """
    state, record = read_state(directories)
    if (
        state is not State.SHARED
    ):  # That state stops an import, but its store runs and has findings.
        raise_if_refused(IMPORT_REFUSALS, state, directories)
    if state not in NEEDS_IMPORT:
        return await _review_store(directories, record, acknowledge=acknowledge)
    if acknowledge:
        raise_if_refused(START_REFUSALS, state, directories)
    return await _review_before_import(directories)


async def _review_before_import(directories: Sequence[Path]) -> Review:
    """Make a dry run of the import, with the settings that `objstore-node server` would have in this environment."""
    volumes = [str(volume_of(directory)) for directory in directories]
    environ = {**os.environ, "OBJSTORE_IMPORT_MINIO": "true"}
    translation = translate(volumes, {}, environ)
    result = await dry_run(translation.settings, translation.targets)
    return Review(findings=result.differences, acknowledged=[], obstacles=result.obstacles)


async def _review_store(
    directories: Sequence[Path], record: ImportRecord, *, acknowledge: bool
) -> Review:
    """Return the current findings of an existing store. With `acknowledge`, record all of them as acknowledged first."""
    findings = Findings(directories, record)
    await findings.compare()
    texts = [finding.text for finding in findings.all()]
    acknowledged = ACKNOWLEDGED.read(directories)
    if acknowledge:
        acknowledged = texts
        ACKNOWLEDGED.write(directories, acknowledged)
    return Review(
        findings=[text for text in texts if text not in acknowledged],
        acknowledged=[text for text in texts if text in acknowledged],
        obstacles=[],
    )
