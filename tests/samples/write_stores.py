"""Writes stores that hold something of everything, and says what a client reads in them.

Run by the version of objstore whose formats are to be kept, in a checkout of it:

    .venv/bin/python .../tests/samples/write_stores.py stores-v1.tar.xz

The archive has a store for each number of directories in `COUNTS`, and beside it, as JSON, what `contents_of` returned. Every
later version has to return the same (`tests/e2e/test_first_release_stores.py`).
"""

import base64
import hashlib
import io
import json
import sys
import tarfile
import tempfile
import zlib
from pathlib import Path

import boto3
import xxhash
from awscrt import checksums

COUNTS = (1, 2, 3, 4, 6)
LARGE = b"0123456789abcdef" * 20_000
"""Above the size that is kept beside the metadata, and small once it is packed."""
PART = b"part" * (5 * 2**18)
"""The least that S3 takes as a part that is not the last one."""
KEYS = (
    "plain",
    "/",
    "//double//",
    "a/../b",
    "./dot",
    " space around ",
    "plus+and%2Fpercent",
    "new\nline",
    "tab\tand\x7f",
    "ümläut",
    "u\u0308mla\u0308ut",
    "日本語/ключ",
    "\U0001f4e6",
    "\uffff",
    "k" * 1024,
)
CHECKSUMS = {
    "CRC32": lambda data: zlib.crc32(data).to_bytes(4, "big"),
    "CRC32C": lambda data: checksums.crc32c(data).to_bytes(4, "big"),
    "CRC64NVME": lambda data: checksums.crc64nvme(data).to_bytes(8, "big"),
    "SHA1": lambda data: hashlib.sha1(data).digest(),
    "SHA256": lambda data: hashlib.sha256(data).digest(),
    "SHA512": lambda data: hashlib.sha512(data).digest(),
    "MD5": lambda data: hashlib.md5(data).digest(),
    "XXHASH64": lambda data: xxhash.xxh64_digest(data),
    "XXHASH3": lambda data: xxhash.xxh3_64_digest(data),
    "XXHASH128": lambda data: xxhash.xxh3_128_digest(data),
}
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
"""The SSE-C key of all objects below `sse-c/`."""
HEADERS = {
    "ContentType": "text/plain; charset=utf-8",
    "ContentLanguage": "de",
    "ContentEncoding": "identity",
    "ContentDisposition": 'attachment; filename="x.txt"',
    "CacheControl": "max-age=60",
    "Expires": "Wed, 21 Oct 2015 07:28:00 GMT",
    "WebsiteRedirectLocation": "/other",
    "Metadata": {"camera": "F3", "note": "two  spaces"},
    "Tagging": "kind=test&empty=&a%20b=c%2Bd",
}


def fill(client):
    """Store something of everything that a store can hold."""
    client.create_bucket(Bucket="empty")
    client.create_bucket(Bucket="objects")
    for key in KEYS:
        client.put_object(Bucket="objects", Key=key, Body=key.encode())
    client.put_object(Bucket="objects", Key="with headers", Body=b"text", **HEADERS)
    client.put_object(Bucket="objects", Key="without bytes", Body=b"")
    for name, digest in CHECKSUMS.items():
        value = {f"Checksum{name}": base64.b64encode(digest(LARGE)).decode()}
        client.put_object(Bucket="objects", Key=f"large/{name}", Body=LARGE, **value)
    client.copy_object(
        Bucket="objects", Key="copy", CopySource={"Bucket": "objects", "Key": "large/SHA256"}
    )
    client.delete_object(Bucket="objects", Key="large/MD5")
    fill_versions(client)
    fill_uploads(client)


def fill_versions(client):
    """Keep versions of each sort: null ones, markers, and such as became current again."""
    client.create_bucket(Bucket="versions")
    client.put_object(Bucket="versions", Key="k", Body=b"before versions")
    for status in ("Enabled", "Suspended", "Enabled"):
        client.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": status})
        for body in (b"one", LARGE):
            client.put_object(Bucket="versions", Key="k", Body=body + status.encode())
        client.delete_object(Bucket="versions", Key="k")
        client.put_object(Bucket="versions", Key=f"only {status}", Body=b"x", Tagging="a=b")
    last = client.delete_object(Bucket="versions", Key="only Enabled")
    client.delete_object(Bucket="versions", Key="only Enabled", VersionId=last["VersionId"])
    client.delete_object(Bucket="versions", Key="only Suspended")


def fill_uploads(client):
    """Leave an upload open, one without parts, and objects that came in parts."""
    client.create_bucket(Bucket="uploads")
    client.create_multipart_upload(Bucket="uploads", Key="begun")
    upload(client, "open", {"Metadata": {"a": "b"}, "Tagging": "c=d"})
    for name, kind in (("CRC64NVME", "FULL_OBJECT"), ("SHA256", "COMPOSITE")):
        checksum = {"ChecksumAlgorithm": name, "ChecksumType": kind}
        upload_id, parts = upload(client, name, checksum)
        client.complete_multipart_upload(
            Bucket="uploads", Key=name, UploadId=upload_id, MultipartUpload={"Parts": parts}
        )


def upload(client, key, options):
    """Send two parts; return the upload's id and what a Complete says of them."""
    upload_id = client.create_multipart_upload(Bucket="uploads", Key=key, **options)["UploadId"]
    place = {"Bucket": "uploads", "Key": key, "UploadId": upload_id}
    name = options.get("ChecksumAlgorithm", "CRC32")
    parts = []
    for number, body in ((1, PART), (7, b"the end")):
        answer = client.upload_part(**place, PartNumber=number, Body=body, ChecksumAlgorithm=name)
        field = f"Checksum{name}"
        parts.append({"PartNumber": number, "ETag": answer["ETag"], field: answer[field]})
    return upload_id, parts


def go_on_with_upload(client):
    """Complete the upload that was left open, with another part."""
    (found,) = client.list_multipart_uploads(Bucket="uploads", Prefix="open")["Uploads"]
    place = {"Bucket": "uploads", "Key": "open", "UploadId": found["UploadId"]}
    client.upload_part(**place, PartNumber=8, Body=b", or not the end")
    parts = client.list_parts(**place)["Parts"]
    chosen = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in parts[:2]]
    client.complete_multipart_upload(**place, MultipartUpload={"Parts": chosen})


# --- what a client reads


def contents_of(client):
    """Return everything that a client can read of the store, as JSON has it."""
    read = {
        name: {
            "versioning": client.get_bucket_versioning(Bucket=name).get("Status"),
            "objects": [
                [item[field] for field in ("Key", "Size", "ETag")]
                for item in client.list_objects_v2(Bucket=name).get("Contents", [])
            ],
            "versions": list(versions_in(client, name)),
            "uploads": list(uploads_in(client, name)),
        }
        for name in (bucket["Name"] for bucket in client.list_buckets()["Buckets"])
    }
    return json.loads(json.dumps(read, default=str), object_hook=_without_display_name)


def _without_display_name(fields):
    """Display names are not stored, and the releases that wrote the samples returned none."""
    return {name: value for name, value in fields.items() if name != "DisplayName"}


def versions_in(client, bucket):
    """Yield every version with its headers, tags and the digest of its bytes."""
    page = client.list_object_versions(Bucket=bucket)
    for marker in page.get("DeleteMarkers", []):
        yield {field: marker[field] for field in ("Key", "VersionId", "IsLatest", "LastModified")}
    for version in page.get("Versions", []):
        place = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
        customer_key = CUSTOMER_KEY if version["Key"].startswith("sse-c/") else {}
        answer = client.get_object(**place, **customer_key, ChecksumMode="ENABLED")
        body = answer.pop("Body").read()
        del answer["ResponseMetadata"]
        tags = client.get_object_tagging(**place)["TagSet"]
        yield {
            **version,
            "headers": answer,
            "sha256": hashlib.sha256(body).hexdigest(),
            "tags": tags,
        }


def uploads_in(client, bucket):
    """Yield every open upload with its parts."""
    for found in client.list_multipart_uploads(Bucket=bucket).get("Uploads", []):
        place = {"Bucket": bucket, "Key": found["Key"], "UploadId": found["UploadId"]}
        yield {**found, "parts": client.list_parts(**place).get("Parts", [])}


# --- the archive


def write(archive_path):
    """Make the stores with the installed version, and pack them."""
    from objstore.testing import S3Server

    with tarfile.open(archive_path, "w:xz", preset=9) as archive:
        for count in COUNTS:
            with tempfile.TemporaryDirectory() as folder:
                directories = [Path(folder) / name for name in "abcdef"[:count]]
                with S3Server(directories) as server:
                    client = boto3.client("s3", **server.client_arguments())
                    fill(client)
                    contents = json.dumps(contents_of(client)).encode()
                about = tarfile.TarInfo(f"{count}/contents.json")
                about.size = len(contents)
                archive.addfile(about, io.BytesIO(contents))
                for path in sorted(Path(folder).rglob("*")):
                    if is_wanted(path):
                        archive.add(path, f"{count}/{path.relative_to(folder)}")


def is_wanted(path):
    """Leave out what is made again: empty directories, as many tools that copy do, the keys, and room that is kept."""
    return path.is_file() and not path.name.endswith(("-room", "-shm", "-keys.toml"))


if __name__ == "__main__":
    write(sys.argv[1])
