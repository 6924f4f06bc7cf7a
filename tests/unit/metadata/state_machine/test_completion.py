"""Validation and checksums of CompleteMultipartUpload."""

from __future__ import annotations

import hashlib
import zlib

import pytest

from objstore.metadata.state_machine.commands import CompletePart
from objstore.metadata.state_machine.completion import validate_completion
from objstore.metadata.state_machine.records import PartHead
from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.checksums.digests import composite_digest, digest_of
from objstore.model.errors import (
    BadDigest,
    BadRequestError,
    EntityTooSmall,
    InvalidPart,
    InvalidPartOrder,
)
from objstore.model.limits import PART_BYTES_MIN
from objstore.model.objects import PartRun
from tests.kit.catalogues.commands import CommandKit, bucket_record, md5_of

KIT = CommandKit(bucket_record().bucket_id)
CRC32 = ChecksumAlgorithm.CRC32
SHA256 = ChecksumAlgorithm.SHA256
CRC64 = ChecksumAlgorithm.CRC64NVME
DATA = {number: bytes([number]) * PART_BYTES_MIN for number in (1, 2, 3)} | {4: b"end"}


def head(number, algorithm=None):
    data = DATA[number]
    return PartHead(
        number,
        len(data),
        md5_of(data),
        digest_of(algorithm, data) if algorithm else None,
        digest_of(CRC64, data),
    )


def listed(number, etag=None, **checksums):
    given = tuple((ChecksumAlgorithm(name), value) for name, value in checksums.items())
    return CompletePart(number, etag or md5_of(DATA[number]), given)


def validate(parts, numbers=(1, 2, 3, 4), algorithm=None, kind=None, **fields):
    upload = KIT.create_upload(b"k", checksum_algorithm=algorithm, checksum_type=kind).upload
    command = KIT.complete(upload, [], **fields)
    command = type(command)(
        **{name: getattr(command, name) for name in command.__struct_fields__} | {"parts": parts}
    )
    heads = [head(number, algorithm) for number in numbers]
    return validate_completion(upload, heads, command)


def test_multipart_etag_is_the_md5_of_part_md5s_with_the_count():
    """Clients recompute it to verify their upload (s3 rule 3.6.1). A single part also gets the suffix `-1`."""
    done = validate((listed(1), listed(4)))
    joined = bytes.fromhex(md5_of(DATA[1]) + md5_of(DATA[4]))
    assert done.etag == hashlib.md5(joined).hexdigest() + "-2"
    assert validate((listed(4),)).etag.endswith("-1")


def test_completion_groups_consecutive_equal_size_parts_and_reports_uploaded_parts_missing_from_the_request():
    """Gaps in the part numbers are allowed (s3 rule 4.11.5)."""
    done = validate((listed(1), listed(3), listed(4)))
    assert done.body.runs == (
        PartRun(1, 1, PART_BYTES_MIN),
        PartRun(3, 1, PART_BYTES_MIN),
        PartRun(4, 1, 3),
    )
    assert done.unlisted == (2,)
    assert done.size == 2 * PART_BYTES_MIN + 3
    assert validate((listed(1), listed(2), listed(3))).body.runs == (PartRun(1, 3, PART_BYTES_MIN),)


@pytest.mark.parametrize(
    ("parts", "error"),
    [
        ((), BadRequestError),
        ((listed(2), listed(1)), InvalidPartOrder),
        ((listed(1), listed(1)), InvalidPartOrder),
        ((listed(1), CompletePart(9, "0" * 32)), InvalidPart),
        ((listed(1, etag="0" * 32),), InvalidPart),
    ],
)
def test_invalid_part_list_is_rejected(parts, error):
    """An object built from other parts than the client intended would be silent corruption (s3 rule 4.11.4)."""
    with pytest.raises(error):
        validate(parts)


def test_undersized_part_is_rejected_unless_it_is_the_last_part():
    """s3 rule 4.11.4, with the values that S3 names in the error."""
    DATA[5] = b"more"
    with pytest.raises(EntityTooSmall) as caught:
        validate((listed(1), listed(4), listed(5)), numbers=(1, 4, 5))
    assert caught.value.detail == {
        "proposed_size": 3,
        "min_size_allowed": PART_BYTES_MIN,
        "part_number": 4,
        "etag": md5_of(DATA[4]),
    }


def test_full_object_crc_equals_the_crc_of_the_data():
    """It is combined from the parts' CRCs (s3 rule 3.2.3)."""
    done = validate((listed(1), listed(4)), algorithm=CRC32, kind=ChecksumType.FULL_OBJECT)
    whole = zlib.crc32(DATA[1] + DATA[4]).to_bytes(4, "big")
    assert done.checksum == Checksum(CRC32, ChecksumType.FULL_OBJECT, whole)


def test_upload_without_a_checksum_algorithm_gets_a_crc64nvme_checksum():
    """s3 rule 3.5.9."""
    done = validate((listed(1), listed(4)))
    whole = digest_of(CRC64, DATA[1] + DATA[4])
    assert done.checksum == Checksum(CRC64, ChecksumType.FULL_OBJECT, whole)


def test_composite_checksum_requires_a_matching_checksum_for_every_part():
    """s3 rule 3.5.5."""
    good = [listed(n, sha256=digest_of(SHA256, DATA[n])) for n in (1, 4)]
    done = validate(tuple(good), algorithm=SHA256, kind=ChecksumType.COMPOSITE)
    digest = composite_digest(SHA256, [digest_of(SHA256, DATA[n]) for n in (1, 4)])
    assert done.checksum == Checksum(SHA256, ChecksumType.COMPOSITE, digest, 2)
    with pytest.raises(BadRequestError, match="It was missing for part 4"):
        validate((good[0], listed(4)), algorithm=SHA256, kind=ChecksumType.COMPOSITE)
    with pytest.raises(InvalidPart):
        validate(
            (good[0], listed(4, sha256=bytes(32))), algorithm=SHA256, kind=ChecksumType.COMPOSITE
        )
    with pytest.raises(BadDigest):
        validate(
            (good[0], listed(4, crc32=bytes(4))), algorithm=SHA256, kind=ChecksumType.COMPOSITE
        )


def test_upload_without_a_checksum_algorithm_accepts_only_correct_crc64nvme_part_checksums():
    """An upload without an algorithm stores only CRC64NVME (s3 rule 3.5.5)."""
    right = digest_of(CRC64, DATA[1])
    assert validate((listed(1, crc64nvme=right),)).checksum.digest == right
    for checksums in ({"crc64nvme": bytes(8)}, {"crc32": digest_of(CRC32, DATA[1])}):
        with pytest.raises(InvalidPart):
            validate((listed(1, **checksums),))


def test_completion_rejects_a_wrong_checksum_type_checksum_or_object_size():
    """s3 rules 3.5.6, 3.5.7 and 3.5.8."""
    parts = (listed(1),)
    full = {"algorithm": CRC32, "kind": ChecksumType.FULL_OBJECT}
    with pytest.raises(BadRequestError, match="FULL_OBJECT checksum mode"):
        validate(parts, **full, checksum_type=ChecksumType.COMPOSITE)
    with pytest.raises(BadRequestError, match="null checksum mode"):
        validate(parts, checksum_type=ChecksumType.COMPOSITE)
    wrong = Checksum(CRC32, ChecksumType.FULL_OBJECT, bytes(4))
    with pytest.raises(BadDigest):
        validate(parts, **full, checksum=wrong)
    with pytest.raises(BadRequestError, match="header value 7 does not match"):
        validate(parts, object_size=7)
    right = Checksum(CRC32, ChecksumType.FULL_OBJECT, digest_of(CRC32, DATA[1]))
    assert validate(parts, **full, checksum=right, object_size=PART_BYTES_MIN).checksum == right
