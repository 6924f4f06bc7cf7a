"""Sessions of boto3 that share their service models. Loading the S3 model takes 20 times as long as creating a client."""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import cache
from typing import Any

__all__ = ["new_session", "read_ahead"]


def new_session() -> Any:
    """Return a new boto3 session that shares its service models with the other sessions of this module. Requires boto3.

    Like any session, it reads the environment when a client is created.
    """
    import boto3.session  # noqa: PLC0415 - an optional dependency
    import botocore.session  # noqa: PLC0415 - see above

    botocore_session = botocore.session.get_session()
    loader = _shared_loader()
    botocore_session.register_component("data_loader", loader)
    session = boto3.session.Session(botocore_session=botocore_session)
    # Each boto3 session appends the same search path to the loader, so remove the duplicates.
    loader.search_paths[:] = dict.fromkeys(loader.search_paths)
    return session


def read_ahead() -> None:
    """Load the S3 service model if this process has imported boto3, so that the first client does not wait for it.

    The kit calls this while it waits for a server to start.
    """
    if "boto3" in sys.modules:
        _load_s3_model()


@cache
def _load_s3_model() -> None:
    """Read the files that an S3 client needs into the cache of the shared loader. Only the first call does anything."""
    from botocore.exceptions import BotoCoreError  # noqa: PLC0415 - see above

    loader = _shared_loader()
    # A botocore release with other files loads them when it needs them.
    with suppress(BotoCoreError):
        for part in ("service-2", "endpoint-rule-set-1"):
            loader.load_service_model("s3", part, api_version=None)
        for name in ("endpoints", "partitions"):
            loader.load_data(name)


@cache
def _shared_loader() -> Any:
    """Return the botocore loader that all sessions share. It caches the service models that it has read."""
    from botocore.loaders import Loader  # noqa: PLC0415 - see above

    return Loader()
