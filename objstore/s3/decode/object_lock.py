"""Decoders of PutObjectRetention and PutObjectLegalHold."""

from __future__ import annotations

from objstore.model.object_lock import ObjectLock
from objstore.s3.decode.address import document_of, key_of, version_of
from objstore.s3.inputs import PutObjectLockInput
from objstore.s3.object_lock import bypass_of, parse_legal_hold, parse_retention
from objstore.s3.request import S3Request
from objstore.s3.xml import Element

__all__ = ["put_object_legal_hold", "put_object_retention"]


def put_object_retention(request: S3Request, document: Element | None) -> PutObjectLockInput:
    version_id = version_of(request)
    lock = ObjectLock(retention=parse_retention(document_of(document, "Retention")))
    bypasses = bool(bypass_of(request.headers))
    return PutObjectLockInput(key_of(request), version_id, lock, bypasses)


def put_object_legal_hold(request: S3Request, document: Element | None) -> PutObjectLockInput:
    version_id = version_of(request)
    lock = ObjectLock(legal_hold=parse_legal_hold(document_of(document, "LegalHold")))
    return PutObjectLockInput(key_of(request), version_id, lock)
