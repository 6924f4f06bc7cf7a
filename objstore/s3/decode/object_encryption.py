"""The decoder of UpdateObjectEncryption."""

from __future__ import annotations

from objstore.model.errors import BadRequestError
from objstore.model.key_ids import key_name
from objstore.s3.decode.address import bucket_of, document_of, key_of, version_of
from objstore.s3.inputs import UpdateObjectEncryptionInput
from objstore.s3.request import S3Request
from objstore.s3.xml import Element

__all__ = ["update_object_encryption"]


def update_object_encryption(
    request: S3Request, document: Element | None
) -> UpdateObjectEncryptionInput:
    root = document_of(document, "ObjectEncryption")
    kms = root.child("SSE-KMS")
    if kms is None:
        raise BadRequestError(
            "Requests that modify an object encryption configuration require a valid new encryption type. "
            "Valid values are SSEKMS."
        )
    root.only({"SSE-KMS"})
    kms.only({"KMSKeyArn", "BucketKeyEnabled"})
    arn, bucket_key = kms.text_of("KMSKeyArn") or "", kms.text_of("BucketKeyEnabled")
    if ":key/" not in arn or key_name(arn) is None:
        raise BadRequestError(
            "Requests that modify an object's encryption type to SSE-KMS require a valid KMS key ARN."
        )
    if bucket_key not in {None, "true", "false"}:
        raise BadRequestError(
            "The BucketKeyEnabled value isn't valid. Valid values are true or false."
        )
    return UpdateObjectEncryptionInput(
        bucket_of(request), key_of(request), version_of(request), arn, bucket_key == "true"
    )
