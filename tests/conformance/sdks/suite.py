"""The interface between the runner and a suite. Each module of this package may list its suites in `SUITES`."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path


class SuiteError(Exception):
    """A suite cannot be installed or run. The message says what is missing."""


@dataclass(frozen=True)
class Server:
    """The server that a suite tests. `port` is 0 if the suite starts its own."""

    is_peer: bool
    scratch: Path
    """An empty directory, which is deleted after the run. It is also `HOME` and `TMPDIR`."""
    only: tuple[str, ...] = ()
    """Parts of the names of the tests to run. A suite that cannot select tests runs all of them."""
    port: int = 0
    authority: Path | None = None
    """The CA certificate, if the server uses TLS."""
    host = "127.0.0.1"
    access_key = "conformance"
    secret_key = "conformance-secret-key"
    kms_key = "conformance-key"

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        return f"{'https' if self.authority else 'http'}://{self.address}"


@dataclass(frozen=True)
class Suite:
    name: str
    """Selects the suite on the command line, and names its files in `results/`."""
    version: str
    prepare: Callable[[Path], object]
    """Installs the suite below the given directory, with network access. Called before every run."""
    run: Callable[[Path, Server], dict[str, str]]
    """Returns "passed", "failed" or "skipped" for each test. Called in the network namespace."""
    tls: bool = False
    kms: bool = False
    variables: Mapping[str, str] = field(default_factory=dict)
    """Further environment variables of the server."""
    starts_server: bool = False
    peer: str = "MinIO"

    @property
    def title(self) -> str:
        """The name and the version. Of a name such as `minio-java-8.5`, the version is omitted."""
        return f"{self.name.rstrip('0123456789.-')} {self.version}"


def all_suites() -> dict[str, Suite]:
    names = sorted(file.stem for file in Path(__file__).parent.glob("[a-z]*.py"))
    modules = [importlib.import_module(f"{__package__}.{name}") for name in names]
    return {suite.name: suite for module in modules for suite in getattr(module, "SUITES", ())}
