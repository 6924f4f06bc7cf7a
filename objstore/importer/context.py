"""The state that all passes of a run share."""

from __future__ import annotations

from dataclasses import dataclass, field

from objstore.importer.journal import Journal
from objstore.importer.options import ImportOptions
from objstore.importer.report import Report
from objstore.importer.retry import OutageDetector, Retry, Throttle
from objstore.model.instant import Clock

__all__ = ["Context"]


@dataclass(slots=True)
class Context:
    """One run of the importer."""

    options: ImportOptions
    journal: Journal
    report: Report
    retry: Retry
    throttle: Throttle
    clock: Clock
    outages: OutageDetector
    oversized: dict[tuple[object, ...], str] = field(default_factory=dict)
    """The versions that exceed a limit of the destination, with the cause. Later passes do not read them again."""
