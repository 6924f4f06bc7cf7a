"""The operations of MinIO's admin API that this store declines, each with what to use instead."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, NoReturn

from objstore.api.minio.request import AdminError
from objstore.api.respond import Send, StreamDropped
from objstore.s3.reply import HeaderPairs

__all__ = [
    "HINTS",
    "Hint",
    "declined",
    "fail_download",
    "is_registration_check",
    "needs_failed_download",
]


class Hint(NamedTuple):
    """One declined feature."""

    feature: str
    paths: str
    """The first segments of its paths below the API's version, separated by spaces."""
    advice: str


HINTS: Final = (
    Hint(
        "healing on request",
        "heal background-heal",
        "Missing and damaged data is repaired automatically. To verify and repair all data now, "
        "use `objstore-node scrub start` instead. `objstore-node job list` shows the repairs",
    ),
    Hint(
        "server pools",
        "pools",
        "To empty a node, use `objstore-node cluster drain NODE` instead, and for a drive `objstore-node drive retire DRIVE`. "
        "`objstore-node cluster plan` shows the progress, and `objstore-node cluster add NODE` cancels a drain",
    ),
    Hint(
        "rebalancing on request",
        "rebalance",
        "Data moves automatically when nodes or drives change. Use `objstore-node job list` instead to see the progress, "
        "and `objstore-node cluster pause` to pause it",
    ),
    Hint(
        "updates through the API",
        "update",
        "Install the new release and restart each node instead; see Upgrades in docs/operation.md. "
        "`objstore-node version` shows the installed release",
    ),
    Hint(
        "the log stream",
        "log",
        "Read the standard error of each `objstore-node` process instead, for example with journalctl, docker logs "
        "or kubectl logs. `mc admin trace` shows requests",
    ),
    Hint(
        "site replication",
        "site-replication",
        "Replicate each bucket with `mc replicate add` instead, and give every site the same users and buckets "
        "with `objstore-node apply FILE`; see docs/replication.md",
    ),
    Hint(
        "the list of unreplicated objects",
        "replication",
        "Use `objstore-node replication status BUCKET` or `objstore-node replication verify BUCKET` instead",
    ),
    Hint(
        "bandwidth monitoring",
        "bandwidth",
        "Use `objstore-node replication status BUCKET` instead",
    ),
    Hint(
        "remote tiers",
        "tier tier-stats",
        "Schedule `rclone move` instead, or keep a remote copy with `mc replicate add`; "
        "see docs/goals.md",
    ),
    Hint(
        "batch jobs",
        "start-job list-jobs status-job describe-job cancel-job generate-job list-supported-job-types",
        "Instead, copy objects with `objstore-node import SOURCE`, expire them with `mc ilm rule add`, "
        "and rotate keys with `objstore-node master-key rotate`. `objstore-node job list` shows background work",
    ),
    Hint(
        "identity provider settings through the API",
        "idp-config",
        "Set the variables `MINIO_IDENTITY_OPENID_*` or `MINIO_IDENTITY_LDAP_*` for `objstore-node server` instead, "
        "and restart it; see docs/oidc.md and docs/ldap.md",
    ),
    Hint(
        "the stored server configuration",
        "config help-config-kv list-config-history-kv clear-config-history-kv restore-config-history-kv",
        "The settings come from variables, options or a file instead; see `objstore-node serve --help` and docs/settings.md",
    ),
    Hint(
        "exports of users and buckets",
        "export-iam export-bucket-metadata",
        "Use `objstore-node setup export` instead, or `objstore-node backup` to include secrets and objects",
    ),
    Hint(
        "imports of users through the API",
        "import-iam import-iam-v2",
        "Use `objstore-node import SOURCE --iam FILE` instead, which reads the same file; see docs/import.md",
    ),
    Hint(
        "imports of bucket metadata through the API",
        "import-bucket-metadata",
        "Use `objstore-node import SOURCE` instead, which copies buckets with their configurations, "
        "or declare them in a file for `objstore-node apply FILE`",
    ),
    Hint(
        "real-time metrics",
        "metrics scanner",
        "Use `objstore-node job list`, `objstore-node scrub status` or `mc admin prometheus metrics` instead",
    ),
    Hint(
        "the list of locks",
        "top force-unlock",
        "Requests hold no distributed locks, so none can be stuck. To find busy clients, use `objstore-node top` instead",
    ),
    Hint("speed tests", "speedtest", "Use `objstore-node bench` instead"),
    Hint(
        "profiling",
        "profile profiling telemetry",
        "Use `objstore-node top` instead, or OpenTelemetry; see Traces in docs/monitoring.md",
    ),
    Hint(
        "health and storage reports",
        "healthinfo obdinfo storageinfo",
        "Use `objstore-node status` or `objstore-node drive list` instead",
    ),
    Hint(
        "downloads of internal files",
        "inspect-data object-summary",
        "Use `objstore-node locate BUCKET KEY` instead, which shows where an object is stored",
    ),
    Hint(
        "licenses and `mc support`",
        "license-info subnet",
        "objstore needs no license or registration. Use `objstore-node status` instead for diagnostics, `objstore-node top` "
        "for busy clients, `objstore-node bench` for speed tests, and `objstore-node locate BUCKET KEY` to inspect an object",
    ),
    Hint(
        "details of temporary credentials",
        "temporary-account-info",
        "They are not stored. Send the STS action GetCallerIdentity with them instead, "
        "or check a user's permissions with `objstore-node access explain`",
    ),
    Hint(
        "this key management operation",
        "kms key",
        "Use `objstore-node master-key status` and the other `master-key` commands instead. Master keys are never deleted",
    ),
)
_BY_SEGMENT: Final = {segment: hint for hint in HINTS for segment in hint.paths.split()}
_OTHERWISE: Final = (
    "See `objstore-node --help` instead, and docs/minio-differences.md for the operations that work"
)
_PREFIX: Final = "/minio/admin/v3/"
_DISCARDING_PATHS: Final = frozenset(
    _PREFIX + name
    for name in ("export-bucket-metadata", "export-iam", "healthinfo", "inspect-data", "metrics")
)
_PROXY_HEADERS: Final = frozenset(
    {b"forwarded", b"via", b"x-forwarded-for", b"x-forwarded-proto", b"x-real-ip"}
)


def is_registration_check(scope: Mapping[str, Any]) -> bool:
    """Each command of `mc support` and `mc license` first reads the settings of `subnet`, and stops at an error."""
    return (scope["path"], scope["query_string"]) == (f"{_PREFIX}get-config-kv", b"key=subnet")


def _hint(scope: Mapping[str, Any]) -> Hint | None:
    """A path is `/minio/API/VERSION/SEGMENT...`."""
    if is_registration_check(scope):
        return _BY_SEGMENT["subnet"]
    _, _, api, _, segment, *_ = f"{scope['path']}////".split("/")
    return _BY_SEGMENT.get("kms" if api == "kms" else segment)


def declined(scope: Mapping[str, Any]) -> AdminError:
    """Return the error for a request that has no route. Its advice has no final period, because `mc` adds one."""
    hint, method, path = _hint(scope), scope["method"], scope["raw_path"].decode("latin-1")
    feature = f" ({hint.feature})" if hint else ""
    message = f"The MinIO admin operation {method} {path}{feature} is not implemented by objstore."
    if path.startswith("/minio/admin/v4/"):
        return AdminError(426, "XMinioAdminVersionMismatch", f"{message} Use version 3 of the API.")
    return AdminError(501, "NotImplemented", f"{message} {hint.advice if hint else _OTHERWISE}")


def needs_failed_download(scope: Mapping[str, Any]) -> bool:
    """Tell whether the client would discard the body of an error response unread, as MinIO's Go client does for some operations.

    A proxy would not forward the reason of a failed download, so its clients get the error response.
    """
    headers = dict(scope["headers"])
    return (
        scope["path"] in _DISCARDING_PATHS
        and b"madmin-go" in headers.get(b"user-agent", b"")
        and scope.get("http_version") == "1.1"
        and _PROXY_HEADERS.isdisjoint(headers)
    )


async def fail_download(send: Send, envelope: HeaderPairs, reason: str) -> NoReturn:
    """Start a response with status 200, and break it off with a reason that the client prints."""
    await send({"type": "http.response.start", "status": 200, "headers": envelope})
    raise StreamDropped(reason)
