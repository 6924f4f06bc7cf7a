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

_NO_PROXY_VARIABLES: Final = ("no_proxy", "NO_PROXY")
_LOOPBACK_HOSTS: Final = "127.0.0.1,localhost"
_BOTOCORE_BEFORE_1_31: Final = re.compile(r"1\.([12]?[0-9]|30)\.")
_ENDPOINT: Final = "AWS_ENDPOINT_URL"
_OTHER_SERVICE_ENDPOINT: Final = re.compile(rf"{_ENDPOINT}_(?!(S3|S3_CONTROL|STS|IAM)$)")
"""Matches the endpoint variable of an AWS service that objstore does not serve, such as `AWS_ENDPOINT_URL_SQS`."""
_CLIENT_SETTING: Final = re.compile(
    r"AWS_.*(ENDPOINT|ACCESS_KEY|SECRET_KEY|TOKEN|CREDENTIAL|PROFILE|PROXY|CHECKSUM|METADATA|HOST|EXPRESS)"
    r"|AWS_(S3_)?(USE_|DISABLE_|ALLOW_|FORCE_|ADDRESSING_|LOCKING_|SIG|SSE_|SERVER_SIDE_|URL$)"
    r"|AWS_(ROLE_|CONTAINER_|CA_BUNDLE|DATA_PATH|DEFAULTS_|DEFAULT_OUTPUT|MAX_ATTEMPTS|RETRY_|NEW_RETRIES|REQUEST_|AUTH_SCHEME"
    r"|IMDS_|SDK_|CSM_|CLI_|PAGER|HTTPS|NO_SIGN_|SKIP_SIGNATURE|UNSIGNED_|CONDITIONAL_PUT|COPY_IF_)"
)
"""Variables that can change where an S3 client connects, who it is or what it sends. The others belong to the application."""


def aws_variables(server: Endpoint, *, is_s3_only: bool = False) -> dict[str, str]:
    """Return the variables that point AWS SDKs and tools at a server and disable the local AWS configuration files.

    With `is_s3_only`, only S3 clients are pointed at the server. Otherwise the clients of all services are.
    """
    endpoint_variable = f"{_ENDPOINT}_S3" if is_s3_only else _ENDPOINT
    variables = {
        endpoint_variable: server.endpoint_url,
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
    for name in _NO_PROXY_VARIABLES:
        exempt_hosts = os.environ.get(name)
        variables[name] = f"{exempt_hosts},{_LOOPBACK_HOSTS}" if exempt_hosts else _LOOPBACK_HOSTS
    return variables


@contextmanager
def aws_environment(server: Endpoint, *, is_s3_only: bool = False) -> Iterator[dict[str, str]]:
    """Point this process and its children at the server during the block, and yield the variables.

    boto3 gets a new default session, because a session caches its credentials. The cached filesystems of s3fs, which pandas
    and dask use, are cleared.
    """
    _warn_about_old_botocore()
    with only_variables(server, is_s3_only=is_s3_only) as variables, _fresh_s3fs_cache():
        boto3: Any = sys.modules.get("boto3")
        previous_session = getattr(boto3, "DEFAULT_SESSION", None)
        if boto3 is not None:
            boto3.DEFAULT_SESSION = new_session()
        try:
            yield variables
        finally:
            if "boto3" in sys.modules:  # The block may have imported it.
                boto3 = sys.modules["boto3"]
                boto3.DEFAULT_SESSION = previous_session


def _warn_about_old_botocore() -> None:
    """Warn if this process has imported a version of botocore that ignores the endpoint variable."""
    version = getattr(sys.modules.get("botocore"), "__version__", "")
    if _BOTOCORE_BEFORE_1_31.match(version):
        warnings.warn(
            f"botocore {version} ignores {_ENDPOINT}, so its clients will contact AWS instead of the test server. "
            "Upgrade to boto3 1.28 or later, or create clients with S3Server.client_arguments()",
            stacklevel=1,
        )


@contextmanager
def _fresh_s3fs_cache() -> Iterator[None]:
    """Clear the cached filesystems of s3fs before and after the block, because each one keeps its endpoint and credentials."""
    _clear_s3fs_cache()
    try:
        yield
    finally:
        _clear_s3fs_cache()


def _clear_s3fs_cache() -> None:
    """Clear the cached filesystems of s3fs, if this process has imported it."""
    s3fs: Any = sys.modules.get("s3fs")
    if s3fs is not None:
        s3fs.S3FileSystem.clear_instance_cache()


@contextmanager
def only_variables(server: Endpoint, *, is_s3_only: bool = False) -> Iterator[dict[str, str]]:
    """Replace the settings of AWS clients in `os.environ` with those of the server during the block, and yield the latter.

    Other services keep their endpoints. Unlike `aws_environment`, this leaves the caches of boto3 and s3fs unchanged.
    """
    variables = aws_variables(server, is_s3_only=is_s3_only)
    hidden_names = [name for name in os.environ if _must_hide(name, is_s3_only=is_s3_only)]
    previous_values = {name: os.environ.get(name) for name in (*hidden_names, *variables)}
    for name in hidden_names:
        del os.environ[name]
    os.environ.update(variables)
    try:
        yield variables
    finally:
        for name, value in previous_values.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value


def _must_hide(name: str, *, is_s3_only: bool) -> bool:
    """Return whether an environment variable must be removed, because it could affect the clients of the test server."""
    if not _CLIENT_SETTING.match(name):
        return False
    if is_s3_only:
        # All endpoint variables stay. The one for S3 is overwritten, and takes precedence over the general one.
        return not name.startswith(_ENDPOINT)
    return not _OTHER_SERVICE_ENDPOINT.match(name)
