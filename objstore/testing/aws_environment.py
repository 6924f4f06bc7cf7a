"""AWS environment variables that point unmodified S3 code at a test server and hide the local configuration of the SDKs."""

from __future__ import annotations

import os
import re
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from objstore.testing.aws_sessions import new_session
from objstore.testing.endpoint import Endpoint

__all__ = ["aws_environment", "aws_variables", "only_variables"]

_PROXIES: Final = ("no_proxy", "NO_PROXY")
_ENDPOINT: Final = "AWS_ENDPOINT_URL"
_OTHER_ENDPOINT: Final = re.compile(rf"{_ENDPOINT}_(?!(S3|S3_CONTROL|STS|IAM)$)")
_CLIENT_SETTING: Final = re.compile(
    r"AWS_.*(ENDPOINT|ACCESS_KEY|SECRET_KEY|TOKEN|CREDENTIAL|PROFILE|PROXY|CHECKSUM|METADATA|HOST|EXPRESS)"
    r"|AWS_(S3_)?(USE_|DISABLE_|ALLOW_|FORCE_|ADDRESSING_|LOCKING_|SIG|SSE_|SERVER_SIDE_|URL$)"
    r"|AWS_(ROLE_|CONTAINER_|CA_BUNDLE|DATA_PATH|DEFAULTS_|DEFAULT_OUTPUT|MAX_ATTEMPTS|RETRY_|NEW_RETRIES|REQUEST_|AUTH_SCHEME"
    r"|IMDS_|SDK_|CSM_|CLI_|PAGER|HTTPS|NO_SIGN_|SKIP_SIGNATURE|UNSIGNED_|CONDITIONAL_PUT|COPY_IF_)"
)
"""Variables that can change where an S3 client connects, who it is or what it sends. The others belong to the application."""


def aws_variables(server: Endpoint, *, is_s3_only: bool = False) -> dict[str, str]:
    """Return the variables that point AWS SDKs and tools at a server and disable the local AWS configuration files."""
    variables = {
        f"{_ENDPOINT}_S3" if is_s3_only else _ENDPOINT: server.endpoint_url,
        "AWS_ACCESS_KEY_ID": server.access_key,
        "AWS_SECRET_ACCESS_KEY": server.secret_key,
        "AWS_REGION": server.region,
        "AWS_DEFAULT_REGION": server.region,
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    if server.tls is None:
        variables["AWS_ALLOW_HTTP"] = "true"  # Rust's object_store, as in delta-rs and obstore
    else:
        variables["AWS_CA_BUNDLE"] = str(server.tls.authority)
    for name in _PROXIES:
        known = os.environ.get(name, "")
        variables[name] = ",".join(filter(None, (known, "127.0.0.1,localhost")))
    return variables


@contextmanager
def aws_environment(server: Endpoint, *, is_s3_only: bool = False) -> Iterator[dict[str, str]]:
    """Point this process and its children at the server during the block, and yield the variables.

    boto3 gets a new default session, because a session caches its credentials. The cached filesystems of s3fs, which pandas
    and dask use, are cleared.
    """
    _warn_about_old_botocore()
    with only_variables(server, is_s3_only=is_s3_only) as variables, _new_file_systems():
        boto3: Any = sys.modules.get("boto3")
        before = getattr(boto3, "DEFAULT_SESSION", None)
        if boto3 is not None:
            boto3.DEFAULT_SESSION = new_session()
        try:
            yield variables
        finally:
            if "boto3" in sys.modules:
                sys.modules["boto3"].DEFAULT_SESSION = before  # type: ignore[attr-defined]  # known by name only


def _warn_about_old_botocore() -> None:
    version = getattr(sys.modules.get("botocore"), "__version__", "")
    if re.match(r"1\.([12]?[0-9]|30)\.", version):
        warnings.warn(
            f"botocore {version} ignores {_ENDPOINT}, so its clients will contact AWS instead of the test server. "
            "Upgrade to boto3 1.28 or later, or create clients with S3Server.client_arguments()",
            stacklevel=1,
        )


@contextmanager
def _new_file_systems() -> Iterator[None]:
    _forget_file_systems()
    try:
        yield
    finally:
        _forget_file_systems()


def _forget_file_systems() -> None:
    s3fs: Any = sys.modules.get("s3fs")
    if s3fs is not None:
        s3fs.S3FileSystem.clear_instance_cache()


@contextmanager
def only_variables(server: Endpoint, *, is_s3_only: bool = False) -> Iterator[dict[str, str]]:
    """Replace the settings of AWS clients with those of the server during the block. Other services keep their endpoints."""
    variables = aws_variables(server, is_s3_only=is_s3_only)
    foreign = [
        name
        for name in filter(_CLIENT_SETTING.match, os.environ)
        if not (name.startswith(_ENDPOINT) if is_s3_only else _OTHER_ENDPOINT.match(name))
    ]
    before = {name: os.environ.get(name) for name in (*foreign, *variables)}
    for name in foreign:
        del os.environ[name]
    os.environ.update(variables)
    try:
        yield variables
    finally:
        for name, value in before.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value
