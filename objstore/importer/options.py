"""The options of an import."""

from __future__ import annotations

import hashlib
import os
from dataclasses import dataclass, field
from pathlib import Path

from objstore.config.minio.variables import MinioVariables
from objstore.outbound.s3 import S3Endpoint

__all__ = ["ImportOptions", "Location", "MinioDrives", "Secrets"]


@dataclass(frozen=True, slots=True)
class Location:
    """A whole server, a bucket, or a prefix in a bucket."""

    endpoint: S3Endpoint
    bucket: str = ""
    prefix: bytes = b""

    def __str__(self) -> str:
        prefix = self.prefix.decode(errors="replace")
        return "/".join(filter(None, (self.endpoint.url, self.bucket, prefix)))


@dataclass(frozen=True, slots=True)
class Secrets:
    """The values of MINIO_ROOT_USER, MINIO_ROOT_PASSWORD and MINIO_KMS_SECRET_KEY."""

    root_user: str = ""
    root_password: str = field(default="", repr=False)
    kms_key: str = field(default="", repr=False)

    @classmethod
    def from_environment(cls) -> Secrets:
        """Raises `StartupError` if a variable names an unreadable file."""
        variables = MinioVariables(os.environ)
        user = variables.secret("MINIO_ROOT_USER") or variables.secret("MINIO_ACCESS_KEY")
        password = variables.secret("MINIO_ROOT_PASSWORD") or variables.secret("MINIO_SECRET_KEY")
        return cls(
            user or os.environ.get("SOURCE_ACCESS_KEY", ""),
            password or os.environ.get("SOURCE_SECRET_KEY", ""),
            variables.text("MINIO_KMS_SECRET_KEY"),
        )


@dataclass(frozen=True, slots=True)
class MinioDrives:
    """The drives of a stopped MinIO."""

    paths: tuple[Path, ...]
    secrets: Secrets
    is_in_place: bool = False
    """The destination has no clients yet, and takes over MinIO's settings."""
    is_trial: bool = False
    """Objects are listed but not copied, so MinIO may be running."""

    def __str__(self) -> str:
        return " ".join(sorted(map(str, self.paths)))


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportOptions:
    """See the help of `objstore-node import`."""

    source: Location | Path | MinioDrives
    destination: Location
    journal: Path | None = None
    iam: Path | None = None
    parallel: int = 32
    retries: int = 6
    bandwidth: int = 0
    interval: float = 5.0
    dry_run: bool = False
    watch: bool = False
    verify: bool = False
    deep: bool = False
    overwrite: bool = False
    no_delete: bool = False
    no_configuration: bool = False
    force_configuration: bool = False
    ignore_etags: bool = False
    accepts_failures: bool = False
    """Whether an in-place import ends with this pass, even if keys fail."""

    @property
    def is_read_only(self) -> bool:
        return self.dry_run or self.verify

    @property
    def is_in_place(self) -> bool:
        return isinstance(self.source, MinioDrives) and self.source.is_in_place

    @property
    def source_name(self) -> str:
        return str(self.source).encode(errors="backslashreplace").decode()

    @property
    def source_root(self) -> str:
        """The name of the source's root user, as far as it is known."""
        if isinstance(self.source, MinioDrives):
            return self.source.secrets.root_user or self.destination.endpoint.access_key
        return self.source.endpoint.access_key if isinstance(self.source, Location) else ""

    @property
    def subject(self) -> str:
        return f"{self.source_name} -> {self.destination}"

    @property
    def import_id(self) -> str:
        return hashlib.sha256(self.subject.encode()).hexdigest()[:16]

    @property
    def journal_path(self) -> Path:
        if self.journal is not None:
            return self.journal
        home = os.path.expanduser("~")  # noqa: PTH111 - a user may have no home
        state = os.environ.get("XDG_STATE_HOME") or Path(
            "/" if home == "~" else home, ".local/state"
        )
        return Path(state, "objstore", f"import-{self.import_id}.db")
