"""Generator of docs/minio-sdks.md, from the tables of differences and extensions. `make docs` writes the page."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from objstore.s3.minio_dialect import DIFFERENCES, Difference
from objstore.s3.minio_extensions import EXTENSIONS, Extension

__all__ = ["minio_sdks_page"]

_PAGE: Final = """\
# MinIO's SDKs

minio-go, minio-java, minio-js and minio-py work with `objstore-node server`, and [Conformance](conformance.md) has the results
of their own test suites. This reference lists where the server departs from AWS for their sake, and which of MinIO's extensions
to S3 it supports. Use it when an application that was written for MinIO gets an error. `make docs` generates this page.

## Where `server` differs from AWS

MinIO accepts some requests that AWS rejects, and MinIO's SDKs cannot parse some of AWS's responses. `objstore-node server`
therefore turns on the setting [`minio_dialect`](settings.md#minio_dialect), with which objstore behaves like MinIO in the cases
below. `objstore-node serve` behaves like AWS unless you turn that setting on. The AWS SDKs work with both commands.

Where a row names a client, such as `minio-js`, it applies only to requests whose `User-Agent` contains that word. The last
column says which application or SDK needs the behavior. [Differences from MinIO](minio-differences.md#other-differences) lists
the cases in which `server` still follows AWS.

| Operation | `serve` | `server` | Why |
|---|---|---|---|
{differences}

Where `server` omits a checksum from the response to CompleteMultipartUpload, the object still has that checksum. To get a
CRC64NVME in the response, name the algorithm in CreateMultipartUpload. If a client repeats the completion, the second response
has the checksum only if that request lists checksums.

## Extensions that work

These work under `server` and `serve`.

| Extension | Notes |
|---|---|
| Listings with metadata and tags (`metadata=true`) | |
| Unsorted listings (`unsorted=true`) | The listing is sorted, which is one of the allowed orders |
| Listening for events (`events`) | Events for reads are [never sent](notifications.md#mc-watch) |
| Replication metrics and resync, `DeleteReplication` | See [`mc replicate`](targets.md#mc-replicate) |
| `AssumeRoleWithLDAPIdentity` | See [LDAP](ldap.md) |
| Lifecycle rules with `withUpdatedAt`, which minio-go always sends | The response has no time of the last change |
| The admin API | See [`mc admin`](minio-differences.md#mc-admin-and-minioadmin) for the commands |

## Extensions that get 501

If a request uses one of these extensions, the server changes nothing, and responds with `501 NotImplemented` and the name of
the extension.

A request may name an extension in order to turn it off, as in `x-minio-extract: false` or
`<ExcludeFolders>false</ExcludeFolders>`. The server also accepts the header `x-minio-source-proxy-request`, which concerns the
forwarding of reads to another site, because it never forwards one.

| Feature | How a request names it | Notes |
|---|---|---|
{extensions}

Appends (`x-amz-write-offset-bytes`), writes with an ETag in `If-None-Match`, a resync with `older-than`, and S3 Select also get
status 501. The two headers that force an operation are accepted where no force is needed: to create a bucket that does not
exist, and to delete an empty bucket.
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
