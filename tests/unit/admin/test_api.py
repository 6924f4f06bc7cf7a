"""The admin API's IAM parameter encoding and its OpenAPI document."""

from __future__ import annotations

import msgspec

from objstore.admin.access.iam import flattened
from objstore.admin.openapi import describe
from objstore.admin.operation import Operation


class Named(msgspec.Struct, forbid_unknown_fields=True):
    id: str
    times: int = 1


async def serve(_principal: object, asked: Named) -> dict:
    return {"id": asked.id, "times": asked.times}


ROWS = [
    Operation(method="DELETE", path="links/{id}", summary="", serve=serve),
    Operation(method="POST", path="links", summary="", serve=serve),
]


def test_a_document_becomes_the_form_that_iam_takes() -> None:
    """The handlers are those of the forms: lists and lists in lists have to arrive."""
    document = {
        "UserName": "ann",
        "SetAsDefault": True,
        "MaxItems": 5,
        "Path": None,
        "Tags": [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}],
        "ContextEntries": [{"ContextKeyName": "k", "ContextKeyValues": ["x", "y"]}],
    }
    assert dict(flattened(document)) == {
        "UserName": "ann",
        "SetAsDefault": "true",
        "MaxItems": "5",
        "Tags.member.1.Key": "a",
        "Tags.member.1.Value": "1",
        "Tags.member.2.Key": "b",
        "Tags.member.2.Value": "",
        "ContextEntries.member.1.ContextKeyName": "k",
        "ContextEntries.member.1.ContextKeyValues.member.1": "x",
        "ContextEntries.member.1.ContextKeyValues.member.2": "y",
    }


def test_a_client_that_is_made_from_the_description_sends_what_is_taken() -> None:
    """Parameters stand where they are read from: path, query or document."""
    paths = describe(ROWS)["paths"]
    delete, post = paths["/links/{id}"]["delete"], paths["/links"]["post"]
    assert [(one["name"], one["in"], one["required"]) for one in delete["parameters"]] == [
        ("id", "path", True),
        ("times", "query", False),
    ]
    assert post["parameters"] == []
    schema = post["requestBody"]["content"]["application/json"]["schema"]
    assert schema == {"$ref": "#/components/schemas/Named"}
