"""The admin API's OpenAPI document must contain everything that earlier releases published."""

from __future__ import annotations

import re
from urllib.error import HTTPError

import pytest

from tests.compatibility.released import RELEASES, differences, load_sample

pytestmark = pytest.mark.system

PROSE = ("description", "summary")


@pytest.fixture(params=RELEASES)
def released(request):
    return load_sample("openapi.json", request.param)


@pytest.fixture(scope="module")
def document(current_cluster):
    """The document of a cluster node, which has all operations."""
    return current_cluster.admin(0, "openapi.json")


def contract(value):
    """Return part of a document without prose, and with unordered lists turned into maps."""
    if isinstance(value, list):
        return [contract(item) for item in value]
    if not isinstance(value, dict):
        return value
    kept = {}
    for key, item in value.items():
        if key == "parameters" and isinstance(item, list):
            kept[key] = {parameter["name"]: contract(parameter) for parameter in item}
        elif key in {"enum", "required"} and isinstance(item, list):
            kept[key] = dict.fromkeys(item, True)
        elif not (key in PROSE and isinstance(item, str)):
            kept[key] = contract(item)
    return kept


def test_released_operations_are_published(document, released):
    """Generated clients depend on paths, operation IDs, parameters and response types."""
    assert list(differences(contract(released["paths"]), contract(document["paths"]))) == []


def test_released_schemas_are_published(document, released):
    """Schema names are class names, and generated clients use them as type names."""
    schemas = document["components"]["schemas"]
    found = differences(contract(released["schemas"]), contract(schemas))
    # This schema is only a request body, and a request can name a snapshot instead.
    assert set(found) <= {"/NewRestore/required/at is missing"}


def test_released_requests_need_no_new_input(document, released):
    """A new required parameter or request property would reject the requests of existing clients."""

    def required(operation, schemas):
        names = {one["name"] for one in operation["parameters"] if one["required"]}
        for content in operation.get("requestBody", {}).get("content", {}).values():
            schema = content["schema"]
            schema = schemas.get(schema.get("$ref", "").rpartition("/")[2], schema)
            names |= set(schema.get("required", ()))
        return names

    for path, methods in released["paths"].items():
        for method, operation in methods.items():
            now = required(document["paths"][path][method], document["components"]["schemas"])
            assert now <= required(operation, released["schemas"]), (method, path)


def test_released_operations_are_routed(current_cluster, released):
    """Each operation reaches its handler, which may reject the empty request."""
    unrouted = []
    for path, methods in released["paths"].items():
        for method in methods:
            body = {} if method == "post" else None
            try:
                current_cluster.admin(0, re.sub(r"{\w+}", "none", path[1:]), method.upper(), body)
            except HTTPError as error:
                (text,) = error.__notes__
                if error.code == 405 or '"code"' not in text or "NoSuchPath" in text:
                    unrouted.append((method, path, error.code))
    assert unrouted == []
