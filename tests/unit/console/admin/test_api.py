"""From a path and a document to an operation, and back to JSON."""

from __future__ import annotations

import asyncio
import json

import msgspec
import pytest

from objstore.console.admin.api import AdminApi, refusal_of
from objstore.console.admin.iam import flattened
from objstore.console.admin.openapi import describe
from objstore.console.admin.operation import Operation
from objstore.console.answers import Refusal
from objstore.console.principal import AdminPrincipal
from objstore.model.errors import Unavailable
from objstore.model.instant import Instant
from objstore.service.identities import NOBODY
from tests.unit.console.conftest import request_of


class Named(msgspec.Struct, forbid_unknown_fields=True):
    id: str
    times: int = 1


async def serve(_asker, asked):
    return {"id": asked.id, "times": asked.times}


ROWS = [
    Operation(method="DELETE", path="links/{id}", meaning="", serve=serve, takes=Named),
    Operation(method="POST", path="links", meaning="", serve=serve, takes=Named),
]


def ask(method, target, body=b""):
    api = AdminApi(ROWS)
    request = request_of(method, target, body=body)
    asker = AdminPrincipal(NOBODY, Instant(0), request.scope)
    return json.loads(asyncio.run(api.answer(request, request.path.lstrip("/"), asker)).body)


def test_parts_of_the_path_and_the_query_are_parameters() -> None:
    """Numbers come as texts there, and as numbers in a document."""
    assert ask("DELETE", "/v1/links/abc?times=3") == {"id": "abc", "times": 3}
    assert ask("POST", "/v1/links", b'{"id": "x", "times": 2}') == {"id": "x", "times": 2}


@pytest.mark.parametrize(
    ("method", "target", "body", "code"),
    [
        ("POST", "/v1/links", b'{"id": "x", "times": "2"}', "InvalidParameter"),
        ("POST", "/v1/links", b'{"id": "x", "tmies": 2}', "InvalidParameter"),
        ("POST", "/v1/links", b"{}", "InvalidParameter"),
        ("GET", "/v1/links", b"", "NoSuchPath"),
        ("DELETE", "/v1/links/a/b", b"", "NoSuchPath"),
        ("POST", "/v2/links", b"", "NoSuchPath"),
    ],
)
def test_what_is_not_meant_so_is_refused(method, target, body, code) -> None:
    """A misspelt parameter that is passed over does something else than somebody asked for."""
    with pytest.raises(Refusal) as refused:
        ask(method, target, body)
    assert refused.value.code == code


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


def test_what_ails_the_server_stays_here() -> None:
    """Messages of unavailable parts name directories and addresses."""
    refusal = refusal_of(Unavailable("/mnt/secret does not answer"))
    assert refusal.status == 503
    assert "secret" not in refusal.message
