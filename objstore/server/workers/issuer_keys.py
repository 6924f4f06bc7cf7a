"""The keys of OIDC issuers across processes: only the main process fetches them, and workers copy its cache.

A worker therefore has the keys during an outage of the issuer, even if it started later or has not seen a token yet.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from objstore.iam.oidc.issuer_keys import IssuerKeys, KeyRequest, Published
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["get_issuer_keys_from_main", "serve_issuer_keys"]

ISSUER_KEYS: Final = Method[KeyRequest, Published]("worker.issuer_keys", 15.0)
"""The main process may first fetch two documents, and waits up to 5 seconds for each."""


def serve_issuer_keys(router: Router, keys: IssuerKeys) -> None:
    router.register(ISSUER_KEYS, keys.refresh)


def get_issuer_keys_from_main(keys: IssuerKeys, main: Client) -> None:
    keys.source = partial(ISSUER_KEYS.call, main)
