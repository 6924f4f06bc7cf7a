"""Authentication of browser form uploads, whose fields carry a signature over the POST policy (s3 rule 2.6.3).

Both SigV4 and SigV2 are accepted, because boto3 signs forms with SigV2 by default (s3 rule 2.1.3). The signature covers the
`policy` field exactly as sent. The policy is parsed and evaluated afterwards.
"""

from __future__ import annotations

import base64
import hmac
from collections.abc import Mapping
from typing import Final

from objstore.model.errors import AccessDenied, InvalidAccessKeyId, InvalidArgument
from objstore.s3.signature.keys import SigningKey
from objstore.s3.signature.outcome import UNSIGNED, Anonymous, Authenticated, Mechanism
from objstore.s3.signature.scope import Blame, parse_scope
from objstore.s3.signature.timestamps import parse_basic
from objstore.s3.signature.verify import ALGORITHM, Trust, signature_mismatch
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["SIGNATURE_FIELDS", "authenticate_form"]

_V4: Final = {
    "x-amz-algorithm": "X-Amz-Algorithm",
    "x-amz-credential": "X-Amz-Credential",
    "x-amz-date": "X-Amz-Date",
    "x-amz-signature": "X-Amz-Signature",
}
_V2: Final = {"awsaccesskeyid": "AWSAccessKeyId", "signature": "Signature"}
"""Fields by lower-case name, as S3 spells them."""
SIGNATURE_FIELDS: Final = frozenset({*_V4, *_V2, "x-amz-security-token"})
"""The fields that authenticate the form and do not describe the object."""
_BLAME: Final = Blame(InvalidArgument, "")
_NO_KEY: Final = SigningKey(b"")


def authenticate_form(fields: Mapping[str, str], trust: Trust) -> Authenticated | Anonymous:
    """Verify the signature of a form's policy. `fields` has lower-case names. A form without a policy is anonymous.

    Raises `InvalidArgument` for missing or malformed signature fields, `AccessDenied` for an unsigned policy,
    `InvalidAccessKeyId` or `SignatureDoesNotMatch`.
    """
    if "policy" not in fields:
        return Anonymous(UNSIGNED)
    if not fields.keys().isdisjoint(_V4):
        return _version_4(_complete(fields, _V4), fields, trust)
    if not fields.keys().isdisjoint(_V2):
        return _version_2(_complete(fields, _V2), fields, trust)
    raise AccessDenied


def _complete(fields: Mapping[str, str], names: Mapping[str, str]) -> list[str]:
    """Return the values of the signature fields, all of which are required."""
    for name, spelled in names.items():
        if name not in fields:
            raise invalid_argument(
                f"Bucket POST must contain a field named '{spelled}'.  If it is specified, please check the order of the fields.",
                name=spelled,
                value="",
            )
    return [fields[name] for name in names]


def _version_4(values: list[str], fields: Mapping[str, str], trust: Trust) -> Authenticated:
    algorithm, credential, date, signature = values
    if algorithm != ALGORITHM.decode("ascii"):
        raise invalid_argument(
            'X-Amz-Algorithm only supports "AWS4-HMAC-SHA256"',
            name="X-Amz-Algorithm",
            value=algorithm,
        )
    try:
        scope = parse_scope(credential.encode(), trust.region, _BLAME)
    except InvalidArgument as error:
        error.detail |= {"argument_name": "X-Amz-Credential", "argument_value": credential}
        raise
    if parse_basic(date.encode()) is None:
        raise invalid_argument(
            "X-Amz-Date must be formated via ISO8601 Long format", name="X-Amz-Date", value=date
        )
    secret = _secret(scope.access_key, trust)
    key = trust.keys.key_for(secret, date=scope.date, region=scope.region)
    policy, provided = fields["policy"].encode(), signature.encode()
    if not hmac.compare_digest(key.sign(policy), provided):
        raise signature_mismatch(provided, policy, scope.access_key)
    trust.keys.keep(key, secret=secret, date=scope.date, region=scope.region)
    return _proof(scope.access_key, provided, fields)


def _version_2(values: list[str], fields: Mapping[str, str], trust: Trust) -> Authenticated:
    access_key, signature = values
    secret = _secret(access_key, trust)
    policy, provided = fields["policy"].encode(), signature.encode()
    expected = base64.b64encode(hmac.digest(secret.encode(), policy, "sha1"))
    if not hmac.compare_digest(expected, provided):
        raise signature_mismatch(provided, policy, access_key)
    return _proof(access_key, provided, fields)


def _secret(access_key: str, trust: Trust) -> str:
    secret = trust.credentials.secret_of(access_key)
    if secret is None:
        raise InvalidAccessKeyId(aws_access_key_id=access_key)
    return secret


def _proof(access_key: str, signature: bytes, fields: Mapping[str, str]) -> Authenticated:
    return Authenticated(
        Mechanism.FORM,
        access_key,
        UNSIGNED,
        signature,
        b"",
        b"",
        _NO_KEY,
        fields.get("x-amz-security-token"),
    )
