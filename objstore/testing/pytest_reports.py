"""Per-test pytest hooks: undo a test's injected faults and other arrangements, and show the server log on failure."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import suppress
from typing import Any
from warnings import WarningMessage

import pytest

from objstore.testing.server import S3Server, ServerFailed

__all__ = ["ServerReports"]

_SHOWN_LOG_BYTES_MAX = 10_000
"""The report of a failed test shows at most this much from the end of its log, so that the failure stays readable."""
_UNDECLARED_PHRASE = "the file does not declare it"
"""The words with which `objstore.setup.adaptation_for_tests` reports an undeclared policy, group or boundary."""


class ServerReports:
    """A pytest plugin that is registered while its server runs."""

    def __init__(self, server: S3Server, *, calms: bool = True, notice: str = "") -> None:
        """With `calms`, each test begins with `server.calm()`, which removes injected faults and returns to real time.

        `notice` is added to the report of each failure, together with the server's remarks about its setup file.
        """
        self._server = server
        self._calms = calms
        self._notice = notice
        self._test_log_offset = 0
        """The size of the server's log when the current test began."""
        if server.has_ended:
            return
        with suppress(ServerFailed):
            if setup_notice := server.ask("setup_notice"):
                self._notice = f"{notice}\nAbout the setup file: {setup_notice}".lstrip()

    def warn_about_permissions(self, config: pytest.Config) -> None:
        """Add a line to the summary of warnings if a test could pass only because a Deny or a boundary is missing.

        It bypasses the filters, so that a suite which turns warnings into errors can still use the file.
        """
        if _UNDECLARED_PHRASE in self._notice:
            message = WarningMessage(
                UserWarning(self._notice), category=UserWarning, filename=__file__, lineno=0
            )
            details = {
                "warning_message": message,
                "when": "runtest",
                "nodeid": "",
                "location": None,
            }
            config.hook.pytest_warning_recorded.call_historic(kwargs=details)

    def pytest_runtest_logstart(self) -> None:
        """Before each test, undo the previous test's faults and clock changes, and record where this test's log begins."""
        if self._calms and not self._server.has_ended:
            with suppress(ServerFailed):  # The previous test may have killed the server.
                self._server.calm()
        log = self._server.log_path
        self._test_log_offset = log.stat().st_size if log.exists() else 0

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, Any, None]:
        """Add the server's log and the notice to the report of a failed test."""
        outcome = yield
        report = outcome.get_result()
        if not report.failed:
            return
        if log_text := self._log_of_test():
            report.sections.append(("objstore server log", log_text))
        if self._notice:
            report.sections.append(("objstore", self._notice))

    def _log_of_test(self) -> str:
        """Return what the server has logged since the current test began, or only the end of it if it is long."""
        log = self._server.log_path
        if not log.exists():
            return ""
        with log.open("rb") as file:
            file.seek(max(self._test_log_offset, log.stat().st_size - _SHOWN_LOG_BYTES_MAX))
            return file.read().decode(errors="replace").strip()
