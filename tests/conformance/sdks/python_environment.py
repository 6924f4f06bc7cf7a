"""Virtual environments for the suites that are written in Python."""

from __future__ import annotations

import os
import subprocess
import sys
import tarfile
from dataclasses import dataclass
from pathlib import Path

from tests.conformance.results import read_junit
from tests.conformance.sdks.suite import Server, SuiteError

DRIVERS = Path(__file__).parent / "drivers"
_VARIABLES = {"PYTHONPATH": str(DRIVERS), "AWS_EC2_METADATA_DISABLED": "true"}


@dataclass(frozen=True)
class PythonEnvironment:
    """An environment with one release of a package from PyPI. With `has_source`, its sdist is unpacked there too."""

    package: str
    version: str
    requirements: tuple[str, ...] = ()
    has_source: bool = True

    def home(self, directory: Path) -> Path:
        return directory / f"venv-{self.package}-{self.version}"

    def python(self, directory: Path) -> Path:
        return self.home(directory) / "bin" / "python"

    def source(self, directory: Path) -> Path:
        return self.home(directory) / f"{self.package}-{self.version}"

    def prepare(self, directory: Path) -> None:
        home, release = self.home(directory), f"{self.package}=={self.version}"
        stamp, wanted = home / "installed", "\n".join(self.requirements)
        if stamp.exists() and stamp.read_text() == wanted:
            return
        subprocess.run([sys.executable, "-m", "venv", "--clear", home], check=True)
        pip = [self.python(directory), "-m", "pip", "--quiet"]
        subprocess.run([*pip, "install", "--no-compile", release, *self.requirements], check=True)
        if self.has_source:
            options = ["--no-deps", "--no-binary", self.package, "--dest", home]
            subprocess.run([*pip, "download", *options, release], check=True)
            with tarfile.open(f"{self.source(directory)}.tar.gz") as archive:
                archive.extraction_filter = getattr(tarfile, "data_filter", None)
                archive.extractall(home)
        stamp.write_text(wanted)

    def pytest(
        self, directory: Path, server: Server, *arguments: str | Path, **variables: str
    ) -> dict[str, str]:
        """Run pytest, which can load plugins from `drivers/`. Raises `SuiteError` if it does not finish."""
        report = server.scratch / "report.xml"
        command = [self.python(directory), "-m", "pytest", "-v", "--tb=short", "--disable-warnings"]
        command += ["-o", "faulthandler_timeout=120", "-o", "faulthandler_exit_on_timeout=true"]
        command += [f"--rootdir={self.home(directory)}", "-p", "no:cacheprovider"]
        command += [f"--junitxml={report}", "-k", " or ".join(server.only), *arguments]
        environment = os.environ | _VARIABLES | variables
        code = subprocess.call(command, cwd=server.scratch, env=environment)
        if code not in {0, 1} or not report.exists():
            raise SuiteError(f"pytest exited with code {code}")
        return read_junit(report)
