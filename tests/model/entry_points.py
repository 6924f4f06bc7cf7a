"""The ordinary entry points for uploads and deletes. All functions of a table ask for the same change."""

from __future__ import annotations

import hmac
import json
import zlib
from base64 import b64encode
from collections.abc import Callable

from tests.model.client import SECRET, Client, Response
from tests.model.clock import HOUR, as_datetime, iso_time, now_ms
from tests.model.wire import CUSTOMER_HEADERS, tagging_document

Headers = dict[str, str]
Upload = Callable[[Client, str, str, Headers, bytes], Response]
"""Takes the bucket, the key, the headers of the equivalent PutObject, and the body."""
Delete = Callable[[Client, str, str, Headers, str], Response]
"""Takes the bucket, the key, the headers of the equivalent DeleteObject, and a version ID or an empty string."""


def put_object(client: Client, bucket: str, key: str, headers: Headers, body: bytes) -> Response:
    return client.s3("PUT", f"/{bucket}/{key}", headers, body)


def console_upload(
    client: Client, bucket: str, key: str, headers: Headers, body: bytes
) -> Response:
    return client.console("PUT", f"/{bucket}/{key}", headers, body)


def multipart(
    client: Client, bucket: str, key: str, headers: Headers, body: bytes, crc: str = ""
) -> Response:
    """Upload one part, with its CRC32 if that is given, and abort the upload if a request fails."""
    path = f"/{bucket}/{key}"
    at_end = {name: headers[name] for name in headers if name.startswith(("if-", "x-amz-merge-"))}
    at_start = {name: headers[name] for name in headers if not name.startswith("if-")}
    customer_key = {name: headers[name] for name in headers if name in CUSTOMER_HEADERS}
    response = client.s3("POST", path, at_start, uploads="")
    if not response.ok:
        return response
    upload_id = response.element("UploadId")
    of_part = customer_key | ({"x-amz-checksum-crc32": crc} if crc else {})
    response = client.s3("PUT", path, of_part, body, partNumber="1", uploadId=upload_id)
    if response.ok:
        checksum = crc and f"<ChecksumCRC32>{crc}</ChecksumCRC32>"
        part = f"<Part><PartNumber>1</PartNumber><ETag>{response.headers['etag']}</ETag>{checksum}</Part>"
        document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
        response = client.s3("POST", path, at_end | customer_key, document, uploadId=upload_id)
    if not response.ok:
        client.s3("DELETE", path, uploadId=upload_id)
    return response


def minio_upload(client: Client, bucket: str, key: str, headers: Headers, body: bytes) -> Response:
    """Upload with a leading slash, a lock in lower case, and a part checksum whose algorithm the upload does not name."""
    lock = ("x-amz-object-lock-mode", "x-amz-object-lock-legal-hold")
    headers = headers | {name: headers[name].lower() for name in lock if name in headers}
    crc = b64encode(zlib.crc32(body).to_bytes(4)).decode()
    return multipart(client, bucket, f"/{key}", headers, body, crc)


def form_post(client: Client, bucket: str, key: str, headers: Headers, body: bytes) -> Response:
    date = as_datetime(now_ms()).strftime("%Y%m%dT%H%M%SZ")
    scope = f"{date[:8]}/us-east-1/s3/aws4_request"
    fields = headers | {
        "key": key,
        "x-amz-algorithm": "AWS4-HMAC-SHA256",
        "x-amz-credential": f"{client.actor}/{scope}",
        "x-amz-date": date,
    }
    if tagging := fields.pop("x-amz-tagging", ""):
        fields["tagging"] = tagging_document(tagging.removeprefix("keep="))
    conditions = [{"bucket": bucket}, *({name: value} for name, value in fields.items())]
    policy = {"expiration": iso_time(now_ms() + HOUR), "conditions": conditions}
    fields["policy"] = b64encode(json.dumps(policy).encode()).decode()
    signature = f"AWS4{SECRET}".encode()
    for text in (*scope.split("/"), fields["policy"]):
        signature = hmac.digest(signature, text.encode(), "sha256")
    fields["x-amz-signature"] = signature.hex()
    head = '--x\r\nContent-Disposition: form-data; name="{}"\r\n\r\n'
    form = "".join(f"{head.format(name)}{value}\r\n" for name, value in fields.items())
    content = (form + head.format("file")).encode() + body + b"\r\n--x--\r\n"
    return client.unsigned(
        "POST", f"/{bucket}", {"content-type": "multipart/form-data; boundary=x"}, content
    )


def delete_object(
    client: Client, bucket: str, key: str, headers: Headers, version_id: str
) -> Response:
    return client.s3("DELETE", f"/{bucket}/{key}", headers, **_version_query(version_id))


def console_delete(
    client: Client, bucket: str, key: str, headers: Headers, version_id: str
) -> Response:
    return client.console("DELETE", f"/{bucket}/{key}", headers, **_version_query(version_id))


def delete_objects(
    client: Client, bucket: str, key: str, headers: Headers, version_id: str
) -> Response:
    """Send a batch of one entry, and return its result in the form of a DeleteObject response."""
    version = f"<VersionId>{version_id}</VersionId>" if version_id else ""
    document = f"<Delete><Object><Key>{key}</Key>{version}</Object></Delete>"
    response = client.s3("POST", f"/{bucket}", headers, document.encode(), delete="")
    if response.ok and (code := response.element("Code")):
        response.status = 500 if code == "InternalError" else 400
    if marker_id := response.element("DeleteMarkerVersionId"):
        response.headers["x-amz-version-id"] = marker_id
    return response


def minio_delete(
    client: Client, bucket: str, key: str, headers: Headers, version_id: str
) -> Response:
    """Delete with a leading slash. Without a version ID, send an empty one and a needless governance bypass."""
    headers = headers | ({} if version_id else {"x-amz-bypass-governance-retention": "true"})
    return client.s3("DELETE", f"/{bucket}//{key}", headers, versionId=version_id)


def _version_query(version_id: str) -> dict[str, str]:
    return {"versionId": version_id} if version_id else {}


UPLOADS: list[Upload] = [put_object, multipart, form_post, console_upload, minio_upload]
DELETES: list[Delete] = [delete_object, delete_objects, console_delete, minio_delete]
MINIO_ONLY = {minio_upload, minio_delete}
"""With the defaults of `serve`, these requests are invalid or name another key."""
