"""Iceberg warehouses on a test server."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from objstore.testing.endpoint import Endpoint
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall

__all__ = ["catalog_properties", "make_warehouse", "open_catalog"]


def make_warehouse(server: Endpoint, bucket: str) -> None:
    """Register an existing bucket as an Iceberg warehouse. Raises `ValueError` if the server rejects that."""
    with OwnClient(server) as client:
        client.ask(RawCall("PUT", f"/_/api/v1/warehouses/{bucket}", body=b"{}"))


def catalog_properties(server: Endpoint, bucket: str) -> dict[str, Any]:
    """Return the properties of a PyIceberg or Spark catalog with the server's root keys."""
    uri = f"{server.endpoint_url}/_iceberg"
    properties: dict[str, Any] = {
        "uri": uri,
        "warehouse": bucket,
        "credential": f"{server.access_key}:{server.secret_key}",
        "oauth2-server-uri": f"{uri}/v1/oauth/tokens",
    }
    if server.tls is not None:
        properties["ssl"] = {"cabundle": str(server.tls.authority)}
    return properties


@contextmanager
def open_catalog(server: Endpoint, bucket: str) -> Iterator[Any]:
    """Make a bucket a warehouse, and yield a PyIceberg catalog for it that ignores local configuration files."""
    try:
        from pyiceberg.catalog.rest import RestCatalog  # noqa: PLC0415 - an optional dependency
    except ImportError as error:
        raise ImportError("This needs PyIceberg: pip install 'pyiceberg[pyarrow]'") from error
    make_warehouse(server, bucket)
    catalog = RestCatalog(bucket, **catalog_properties(server, bucket))
    try:
        yield catalog
    finally:
        catalog._session.close()  # noqa: SLF001 - its `close` leaves the connections open
