"""Sessions of boto3 that share their service models. Loading the S3 model takes 20 times as long as creating a client."""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import cache
from typing import Any

__all__ = ["new_session", "read_ahead"]


def new_session() -> Any:
    """Return a session as `boto3.session.Session()` makes it, which reads the environment when a client is made. Needs boto3."""
    import boto3.session  # noqa: PLC0415 - only who wants a session needs it
    import botocore.session  # noqa: PLC0415 - see above

    core = botocore.session.get_session()
    loader = _loader()
    core.register_component("data_loader", loader)
    session = boto3.session.Session(botocore_session=core)
    loader.search_paths[:] = dict.fromkeys(loader.search_paths)  # each session adds its own again
    return session


def read_ahead() -> None:
    """Read what the first client would wait for, once, if this process has boto3: while a server starts there is time."""
    if "boto3" in sys.modules:
        _read_description_of_s3()


@cache
def _read_description_of_s3() -> None:
    from botocore.exceptions import BotoCoreError  # noqa: PLC0415 - see above

    loader = _loader()
    with suppress(BotoCoreError):  # another release has other files, and reads them itself
        for part in ("service-2", "endpoint-rule-set-1"):
            loader.load_service_model("s3", part, api_version=None)
        for name in ("endpoints", "partitions"):
            loader.load_data(name)


@cache
def _loader() -> Any:
    from botocore.loaders import Loader  # noqa: PLC0415 - see above

    return Loader()
