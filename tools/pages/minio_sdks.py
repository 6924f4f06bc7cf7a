"""Generator of docs/minio-sdks.md, from the tables of differences and extensions. `make docs` writes the page."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from objstore.s3.minio_dialect import DIFFERENCES, Difference
from objstore.s3.minio_extensions import EXTENSIONS, Extension

__all__ = ["minio_sdks_page"]

_PAGE: Final = """\
# MinIO's SDKs

minio-go, minio-java, minio-js and minio-py work with `objstore-node server`. [Conformance](conformance.md) has the results of
their own test suites. `make docs` generates this page.

## Where `server` differs from AWS

MinIO is more lenient than AWS, and its SDKs cannot always work with AWS's behavior. `server` therefore turns on the setting
[`minio_dialect`](settings.md#minio_dialect). `serve` behaves like AWS unless you set it. The AWS SDKs work either way.
A client is recognized by a word in its `User-Agent`.
The migration guide lists [what still differs](migrating-from-minio.md#other-differences).

| Operation | `serve` | `server` | Why |
|---|---|---|---|
{differences}

An object has its checksum even if the response omits it. To get a CRC64NVME from CompleteMultipartUpload, name the algorithm in
CreateMultipartUpload. If the completion is repeated, it returns that checksum only if it lists checksums itself.

## Extensions that work

These work under `server` and `serve`.

| Extension | Notes |
|---|---|
| Listings with metadata and tags (`metadata=true`) | |
| Unsorted listings (`unsorted=true`) | The listing is sorted, which is one of the allowed orders |
| Listening for events (`events`) | Events for reads are [never sent](notifications.md#minio-compatibility) |
| Replication metrics and resync, `DeleteReplication` | See [`mc replicate`](targets.md#mc-replicate) |
| `AssumeRoleWithLDAPIdentity` | See [LDAP](ldap.md) |
| Lifecycle rules with `withUpdatedAt`, which minio-go always sends | The response has no time of the last change |
| The admin API | See [`mc admin`](migrating-from-minio.md#mc-admin-and-minioadmin) for the commands |

## Extensions that get 501

The server responds with `501 NotImplemented` and the name of the extension, and changes nothing. It accepts a switch that is
off, such as `x-minio-extract: false` or `<ExcludeFolders>false</ExcludeFolders>`, and `x-minio-source-proxy-request`, because it
never forwards a read to another site.

| Feature | How a request names it | Notes |
|---|---|---|
{extensions}

So do appends (`x-amz-write-offset-bytes`), writes with an ETag in `If-None-Match`, a resync with `older-than`, and S3 Select.
A forced creation of a new bucket and a forced deletion of an empty bucket succeed.
"""


def minio_sdks_page() -> str:
    """Return the whole page."""
    return _PAGE.format(
        differences="\n".join(map(_difference, DIFFERENCES)),
        extensions="\n".join(map(_extension, EXTENSIONS)),
    )


def _difference(row: Difference) -> str:
    minio = f"for `{row.client}`, {row.minio}" if row.client else row.minio
    if row.client_without_setting:
        minio += f". `{row.client_without_setting}` gets this under `serve` too"
    return f"| {', '.join(row.operations) or 'All'} | {row.aws} | {minio} | {row.reason} |"


def _extension(row: Extension) -> str:
    names = ", ".join(f"`{name}`" for name in row.names)
    return f"| {row.feature} | {row.place.value} {names} | {row.advice} |"


if __name__ == "__main__":
    Path("docs/minio-sdks.md").write_text(minio_sdks_page(), encoding="utf-8")
