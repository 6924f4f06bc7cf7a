"""Encoders of GetObjectRetention and GetObjectLegalHold."""

from __future__ import annotations

from objstore.model.object_lock import ObjectLock, Retention
from objstore.s3.encode.documents import xml_reply
from objstore.s3.object_lock import date_text, status_text
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.xml import tag

__all__ = ["legal_hold", "retention"]


def retention(output: Retention, _request: S3Request) -> Reply:
    until = tag("RetainUntilDate", date_text(output.until))
    return xml_reply("Retention", tag("Mode", output.mode.value) + until)


def legal_hold(output: ObjectLock, _request: S3Request) -> Reply:
    return xml_reply("LegalHold", tag("Status", status_text(bool(output.legal_hold))))
