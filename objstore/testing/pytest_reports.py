"""Per-test pytest hooks: undo a test's injected faults and other arrangements, and show the server log on failure."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import suppress
from typing import Any
from warnings import WarningMessage

import pytest

from objstore.testing.server import S3Server, ServerFailed

__all__ = ["ServerReports"]

_SHOWN_BYTES = 10_000
_UNDECLARED = "the file does not declare it"
"""The cause in a note of `objstore.setup.adaptation_for_tests` about a policy, a group or a boundary."""


class ServerReports:
    """A pytest plugin that is registered while its server runs."""

    def __init__(self, server: S3Server, *, calms: bool = True, notice: str = "") -> None:
        """`notice` is added to the report of each failure."""
        self._server, self._calms, self._notice = server, calms, notice
        self._begins_at = 0
        with suppress(ServerFailed):
            if not server.has_ended and (differences := server.ask("setup_notice")):
                self._notice = f"{notice}\nAbout the setup file: {differences}".lstrip()

    def warn_about_permissions(self, config: pytest.Config) -> None:
        """Add a line to the summary of warnings if a test could pass only because a Deny or a boundary is missing.

        It bypasses the filters, so that a suite which turns warnings into errors can still use the file.
        """
        if _UNDECLARED in self._notice:
            message = WarningMessage(UserWarning(self._notice), UserWarning, __file__, 0)
            details = {
                "warning_message": message,
                "when": "runtest",
                "nodeid": "",
                "location": None,
            }
            config.hook.pytest_warning_recorded.call_historic(kwargs=details)

    def pytest_runtest_logstart(self) -> None:
        """Take back what the test before has arranged, and remember where the log of this one begins."""
        if self._calms and not self._server.has_ended:
            with suppress(ServerFailed):  # a test of this server's end
                self._server.calm()
        log = self._server.log_path
        self._begins_at = log.stat().st_size if log.exists() else 0

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, Any, None]:
        """Add the log to the report of a failure."""
        outcome = yield
        report = outcome.get_result()
        if report.failed and (text := self._logged()):
            report.sections.append(("objstore server log", text))
        if report.failed and self._notice:
            report.sections.append(("objstore", self._notice))

    def _logged(self) -> str:
        log = self._server.log_path
        if not log.exists():
            return ""
        with log.open("rb") as file:
            file.seek(max(self._begins_at, log.stat().st_size - _SHOWN_BYTES))
            return file.read().decode(errors="replace").strip()
