"""The rules of `S3Server(lenient=True)`, which accepts short keys, ACLs and bucket names that moto accepts and AWS does not.

The product has no such mode, so its limits are replaced in the test server's process before it reads its settings.
"""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from typing import cast

from objstore.config import validation
from objstore.config.settings import Settings
from objstore.model import names
from objstore.model.errors import InvalidAccessKeyId
from objstore.model.instant import Instant
from objstore.model.startup import StartupError
from objstore.policy.caller import Caller
from objstore.s3.authorization.acl import CANNED
from objstore.service.access.identities import Identities

__all__ = ["lenient_settings", "relax_limits"]

_original_session_of = Identities.session_of


def relax_limits() -> None:
    """Patch this process to accept short root keys, made-up session tokens, every canned ACL and more bucket names.

    The added bucket names may have capitals and underscores, which need no escaping in paths, XML or ARNs.
    """
    validation.SECRET_KEY_MIN = 1
    # Up to 128 printable ASCII characters, except the separators of an Authorization header.
    validation.ROOT_ACCESS_KEY = re.compile(r"(?:(?![/,=])[!-~]){1,128}")
    names.BUCKET_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{2,62}")
    names.FORBIDDEN_PARTS = ("..",)
    cast("dict[str, str]", CANNED)["log-delivery-write"] = ""  # It is accepted, and grants nothing.
    Identities.session_of = _caller_despite_token  # type: ignore[method-assign]  # see the module


def _caller_despite_token(self: Identities, access_key: str, token: str, now: Instant) -> Caller:
    """Return the caller of a request that has a session token. If the access key is a permanent one, ignore the token.

    moto's usual fixture sets a made-up token. The token of a temporary key is checked as usual.
    """
    try:
        return self.caller_of(access_key)
    except InvalidAccessKeyId:
        return _original_session_of(self, access_key, token, now)


def lenient_settings(settings: Settings, scratch: Path) -> Settings:
    """Return the settings with ACLs enabled.

    Raises `StartupError` unless the server is one process with all data in `scratch`, because any other process that opened
    the data would apply the usual limits to it.
    """
    is_temporary = all(path.is_relative_to(scratch) for path in settings.storage.dirs)
    if not is_temporary or settings.cluster.join or settings.workers > 1:
        raise StartupError(
            "a lenient test server is one process with temporary data",
            next_step="remove `directories`, --join and --workers, or `lenient`",
        )
    return replace(settings, s3=replace(settings.s3, takes_acls=True))
