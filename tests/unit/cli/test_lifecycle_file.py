"""Rule files for `lifecycle preview`, in the forms that tools and editors write."""

from __future__ import annotations

import json

import pytest

from objstore.cli.admin.lifecycle_file import read_rule_file
from objstore.model.lifecycle.rules import Expiration, Filter, FilterForm, Rule, Transition
from objstore.s3.configurations.lifecycle_parser import parse_lifecycle
from objstore.s3.syntax import xml

FILTER = Filter(FilterForm.AND, "é & co/", (("a", "1"),))
EXPECTED = (
    Rule("one", True, FILTER, transitions=(Transition("GLACIER", 0),)),
    Rule("all", False, Filter(), Expiration(removes_lone_markers=True)),
)
ONE = {
    "ID": "one",
    "Status": "Enabled",
    "Filter": {"And": {"Prefix": "é & co/", "Tags": [{"Key": "a", "Value": "1"}]}},
}
ALL = {"ID": "all", "Status": "Disabled", "Expiration": {"ExpiredObjectDeleteMarker": True}}
MOVE = {"Days": 0, "StorageClass": "GLACIER"}
AWS = {"Rules": [{**ONE, "Transitions": [MOVE]}, {**ALL, "Filter": {}}]}
MC = {"Rules": [{**ONE, "Transition": MOVE}, ALL]}
XML = """<?xml version="1.0" encoding="UTF-16"?>
<LifecycleConfiguration>
  <!-- a comment -->
  <Rule><ID>one</ID><Status>Enabled</Status>
    <Filter><And><Prefix>é &amp; co/</Prefix><Tag><Key>a</Key><Value>1</Value></Tag></And></Filter>
    <Transition><Days> 0 </Days><StorageClass>GLACIER</StorageClass></Transition>
  </Rule>
  <Rule><ID>all</ID><Status>Disabled</Status><Filter>
    </Filter><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration></Rule>
</LifecycleConfiguration>"""
DOCUMENTS = (
    AWS,
    MC,
    {"Bucket": "b", "LifecycleConfiguration": AWS},
    {"status": "success", "config": MC},
)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_every_form_gives_the_same_rules(encoding):
    for text in (XML, *(json.dumps(one, indent=2, ensure_ascii=False) for one in DOCUMENTS)):
        rules = read_rule_file(f"\n{text}\n".replace("\n", "\r\n").encode(encoding)).rules
        assert parse_lifecycle(xml.decode(rules.encode(), bytes_max=9999)).rules == EXPECTED


def test_the_output_of_the_aws_cli_has_the_minimum_size():
    text = json.dumps({"TransitionDefaultMinimumObjectSize": "varies_by_storage_class", **AWS})
    found = read_rule_file(text.encode())
    assert found == (read_rule_file(json.dumps(AWS).encode()).rules, "varies_by_storage_class")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (" \n", "the file is empty"),
        ('\n{"Rules":\n[“a”]}', "line 3: invalid JSON.*quotation mark"),
        ("\n<a>\n<b></a>", "line 3: invalid XML: mismatched tag"),
        ("[]", 'a list "Rules"'),
        ("[" * 100_000, "nested too deeply"),
        ('{"Rules": [{"Prefix": "a", "Prefix": ""}]}', '"Prefix" appears twice'),
        ('{"Rules": [{"Filter": {"Prefix": null}}]}', '"Prefix" is null'),
        ('{"Rules": [{"Filter": {"Prefix": []}}]}', '"Prefix" must not be a list'),
        ('{"Rules": [{"a><b": 1}]}', "not part of a lifecycle configuration"),
    ],
    ids=lambda value: value[:20],
)
def test_a_bad_file_is_rejected_with_the_cause(text, message):
    with pytest.raises(ValueError, match=message):
        read_rule_file(text.encode())
