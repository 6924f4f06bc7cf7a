"""The encryption configuration of a bucket: its default encryption and its blocked encryption types (s3 rule 6.8)."""

from __future__ import annotations

from typing import Final

from objstore.model.encryption import DefaultEncryption, EncryptionMode
from objstore.model.errors import MalformedXml, NoSuchEncryptionConfiguration
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.decode.address import required
from objstore.s3.objects.encryption import ALGORITHMS, UNSUPPORTED_ALGORITHMS, check_key_id, mode_of
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.xml import Element, nested, tag

__all__ = ["ENCRYPTION"]

_DEFAULT: Final = "ApplyServerSideEncryptionByDefault"
_BLOCKED: Final = "BlockedEncryptionTypes"
_BLOCKED_TYPES: Final = frozenset({"NONE", "SSE-C"})


def _parse(root: Element) -> DefaultEncryption:
    root.only(("Rule",))
    rule = required(root.child("Rule"))
    rule.only((_DEFAULT, "BucketKeyEnabled", _BLOCKED))
    bucket_key = rule.text_of("BucketKeyEnabled")
    if not rule.children or bucket_key not in {None, "true", "false"}:
        raise MalformedXml
    default = rule.child(_DEFAULT)
    mode, key_id = (None, "") if default is None else _default(default)
    return DefaultEncryption(mode, key_id, bucket_key == "true", _blocked(rule.child(_BLOCKED)))


def _default(element: Element) -> tuple[EncryptionMode, str]:
    element.only(("SSEAlgorithm", "KMSMasterKeyID"))
    algorithm = required(element.text_of("SSEAlgorithm"))
    if algorithm not in {*ALGORITHMS.values(), *UNSUPPORTED_ALGORITHMS}:
        raise MalformedXml
    mode, key_id = mode_of(algorithm), element.text_of("KMSMasterKeyID") or ""
    if key_id and mode is not EncryptionMode.KMS:
        raise invalid_argument(
            "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms or "
            "aws:kms:dsse",
            name=_DEFAULT,
            value=key_id,
        )
    check_key_id(key_id, name="KMSMasterKeyID")
    return mode, key_id


def _blocked(element: Element | None) -> tuple[str, ...]:
    if element is None:
        return ()
    element.only(("EncryptionType",))
    types = tuple(dict.fromkeys(child.text for child in element.children))
    if not _BLOCKED_TYPES.issuperset(types):
        raise MalformedXml
    if len(types) > 1:
        raise invalid_argument(
            "NONE cannot be combined with another encryption type.",
            name=_BLOCKED,
            value=",".join(types),
        )
    return types


def _render(value: DefaultEncryption) -> str:
    rule = ""
    if value.mode is not None:
        key_id = tag("KMSMasterKeyID", value.key_id) if value.key_id else ""
        rule = f"<{_DEFAULT}>{tag('SSEAlgorithm', ALGORITHMS[value.mode])}{key_id}</{_DEFAULT}>"
    rule += tag("BucketKeyEnabled", value.bucket_key)
    rule += nested(_BLOCKED, "".join(tag("EncryptionType", name) for name in value.blocked))
    return f"<Rule>{rule}</Rule>"


ENCRYPTION: Final = ConfigurationKind(
    subresource="encryption",
    root="ServerSideEncryptionConfiguration",
    parse=_parse,
    render=_render,
    missing=NoSuchEncryptionConfiguration,
    codec=RecordCodec(DefaultEncryption, version=1),
    setting="encryption",
)
