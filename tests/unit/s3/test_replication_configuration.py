"""Validation of the replication configuration."""

from __future__ import annotations

import pytest

from objstore.model.errors import ObjstoreError
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.s3.errors import error_code
from objstore.s3.syntax import xml

MARKERS = "<DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>"
ALL = f"<Filter/>{MARKERS}"
TAG = "<Tag><Key>k</Key><Value>v</Value></Tag>"


def rule(inner=ALL, *, bucket="arn:aws:s3:::copy", options="", status="Enabled"):
    destination = f"<Destination><Bucket>{bucket}</Bucket>{options}</Destination>"
    return f"<Rule><Status>{status}</Status>{inner}{destination}</Rule>"


def parse(rules, role="arn:aws:iam::000000000000:role/site"):
    document = xml.document(REPLICATION.root, xml.tag("Role", role) + rules)
    return REPLICATION.parse(xml.decode(document, bytes_max=len(document)))


@pytest.mark.parametrize(
    ("rules", "code"),
    [
        ("", "MalformedXML"),
        (rule(status="On"), "MalformedXML"),
        (rule(ALL + "<Unknown/>"), "MalformedXML"),
        (rule(ALL + "<Prefix>a</Prefix>"), "MalformedXML"),
        (rule(ALL + "<Priority>-1</Priority>"), "MalformedXML"),
        (rule(f"<Filter><Prefix>a</Prefix>{TAG}</Filter>{MARKERS}"), "MalformedXML"),
        (rule() + rule("<Prefix>a</Prefix>"), "MalformedXML"),
        (rule("<Filter/>"), "InvalidRequest"),
        (rule(f"<Filter>{TAG}</Filter>{MARKERS}"), "InvalidRequest"),
        (rule("<Prefix>a</Prefix><Priority>1</Priority>"), "InvalidRequest"),
        (rule("<Prefix>a</Prefix>") + rule("<Prefix>ab</Prefix>"), "InvalidRequest"),
        (rule(f"<Prefix>{'a' * 1025}</Prefix>"), "InvalidRequest"),
        (rule() * 2, "InvalidRequest"),
        ("".join(rule(bucket=f"arn:aws:s3:::copy{n}") for n in range(17)), "InvalidRequest"),
        (rule(ALL + "<ID>a</ID>") * 2, "InvalidArgument"),
        (rule(f"{ALL}<ID>{'a' * 256}</ID>"), "InvalidArgument"),
        (rule(bucket="copy"), "InvalidArgument"),
        (rule(options="<StorageClass>FAST</StorageClass>"), "InvalidStorageClass"),
        (rule(options="<Metrics><Status>Enabled</Status></Metrics>"), "NotImplemented"),
    ],
    ids=lambda value: value[-12:],
)
def test_invalid_rules_get_the_error_of_s3(rules, code):
    with pytest.raises(ObjstoreError) as caught:
        parse(rules)
    assert error_code(caught.value).code == code


def test_a_destination_can_name_its_own_target():
    for bucket in ("arn:aws:s3:::other/copy", "arn:minio:replication::other:copy"):
        assert list(parse(rule(bucket=bucket), role="").by_destination) == ["other/copy"]
    assert not parse(rule(status="Disabled")).by_destination
    with pytest.raises(ObjstoreError, match="Role must name a target"):
        parse(rule(), role="")
