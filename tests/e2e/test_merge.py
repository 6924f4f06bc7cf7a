"""The wire protocol of import and bucket replication, against a running server."""

from __future__ import annotations

import json
import re
from dataclasses import replace

import msgspec
import pytest

from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.merge import Provenance, Stamps
from objstore.s3.objects.merge import merge_headers
from objstore.s3.objects.merge_batch import EntryKind, MergeEntry, MergeOutcome
from objstore.testing.raw_client import RawClient

UUID = "8f1c2a34-5b6d-4e7f-8091-a2b3c4d5e6f7"
AWS = "3sL4kqtJlcpXroDTDmJ.rmSpXd3dIb_H"
MARKER = "m" * 32
DAY = 86_400_000


def merged(version_id, day, etag=""):
    return merge_headers(Provenance(version_id, day * DAY, etag)).items()


def listed(place, query=""):
    return re.findall(r"<VersionId>(.*?)<", place.ask(f"GET ?versions{query}").body.decode())


def test_versions_keep_their_identity_and_place(place):
    place.version("Enabled")
    for _ in range(2):
        assert place.ask("PUT k", b"newest", *merged(AWS, 9)).status == 200
        assert place.ask("PUT k", b"oldest", *merged("null", 1)).status == 200
        assert place.ask("DELETE k", b"", *merged(MARKER, 3)).status == 204
        upload = place.create("k")
        part = place.ask(f"PUT k?partNumber=1&uploadId={upload}", b"x" * 300_000)
        parts = [(1, part.headers["etag"], "")]
        assert place.complete("k", upload, parts, *merged(UUID, 5, "ab-1")).status == 200
    assert listed(place) == [AWS, UUID, MARKER, "null"]
    assert listed(place, f"&key-marker=k&version-id-marker={UUID}") == [MARKER, "null"]
    answer = place.ask(f"GET k?versionId={UUID}&partNumber=1")
    assert (answer.body, answer.headers["etag"]) == (b"x" * 300_000, '"ab-1"')
    assert answer.headers["last-modified"] == "Tue, 06 Jan 1970 00:00:00 GMT"
    assert place.ask(f"DELETE k?versionId={AWS}").status == 204
    assert place.ask("HEAD k").headers["x-amz-version-id"] == UUID


@pytest.mark.parametrize(
    "header",
    [
        ("x-amz-merge-version-id", "short"),
        ("x-amz-merge-mtime", "-1"),
        ("x-amz-merge-mtime", "9" * 15),
        ("x-amz-merge-etag", '"quoted"'),
        ("if-none-match", "*"),
    ],
)
def test_bad_merge_headers_store_nothing(place, header):
    place.version("Enabled")
    assert place.ask("PUT k", b"x", *dict([*merged(AWS, 1), header]).items()).status == 400
    assert not listed(place)


def test_a_batch_has_one_outcome_for_each_entry(place):
    place.version("Enabled")
    wrong = Checksum(ChecksumAlgorithm.CRC32, ChecksumType.FULL_OBJECT, b"1234")
    tagged = dict(merged(AWS, 1)) | {"x-amz-tagging": "a=b"}
    entries = [
        MergeEntry(EntryKind.OBJECT, "k", dict(merged(AWS, 1)), b"x" * 300_000),
        MergeEntry(EntryKind.UPDATE, "k", tagged, stamps=Stamps(tags=1)),
        MergeEntry(EntryKind.MARKER, "k", dict(merged(MARKER, 2))),
        MergeEntry(EntryKind.DELETE, "k", dict(merged(MARKER, 2))),
        MergeEntry(EntryKind.UPDATE, "k", dict(merged(UUID, 1))),
        MergeEntry(EntryKind.OBJECT, "k", dict(merged(UUID, 1)), b"x", wrong),
        MergeEntry(EntryKind.OBJECT, "k", {}),
    ]
    answer = place.ask("POST ?merge-versions", msgspec.msgpack.encode(entries))
    codes = [one.code for one in msgspec.msgpack.decode(answer.body, type=list[MergeOutcome])]
    assert codes == ["", "", "", "", "NoSuchVersion", "BadDigest", "InvalidRequest"]
    assert listed(place) == [AWS]
    assert place.ask("HEAD k").headers["x-amz-tagging-count"] == "1"
    assert place.ask("POST ?merge-versions", b"\xc1").status == 400


def test_merges_need_their_own_permissions(place):
    place.version("Enabled")
    iam, name = place.server.client("iam"), place.bucket
    statements = [
        {"Effect": "Allow", "Action": ["s3:PutObject", "s3:DeleteObject"], "Resource": "*"},
        {"Effect": "Allow", "Action": "s3:Replicate*", "Resource": f"arn:aws:s3:::{name}/in/*"},
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    iam.create_user(UserName=name)
    iam.put_user_policy(UserName=name, PolicyName="merge", PolicyDocument=policy)
    key = iam.create_access_key(UserName=name)["AccessKey"]
    client = RawClient("127.0.0.1", place.server.port, key["AccessKeyId"], key["SecretAccessKey"])
    user, headers = replace(place, client=client), dict(merged(AWS, 1))
    entries = [
        MergeEntry(EntryKind.OBJECT, "in/k", headers),
        MergeEntry(EntryKind.OBJECT, "out", headers),
        MergeEntry(EntryKind.MARKER, "out", headers),
        MergeEntry(EntryKind.DELETE, "in/k", headers),
        MergeEntry(EntryKind.UPDATE, "in/k", headers, stamps=Stamps(legal_hold=1)),
    ]
    with client:
        answer = user.ask("POST ?merge-versions", msgspec.msgpack.encode(entries))
        for line in ("PUT out", "DELETE out", "POST out?uploads"):
            assert user.ask(line, b"", *headers.items()).status == 403
    assert [status for status, *_ in msgspec.msgpack.decode(answer.body)] == [200, *[403] * 4]
    assert listed(place) == [AWS]
