"""Builds the equivalent of `mc admin cluster iam export` from the records below `.minio.sys/config/iam`."""

from __future__ import annotations

import hmac
import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Any, Final

import msgspec

from objstore.importer.iam_export import Group, IamExport, PolicyMapping, ServiceAccount, User
from objstore.importer.iam_policies import MINIO_POLICIES
from objstore.importer.minio.configuration import SystemFiles, decode_json
from objstore.importer.minio.encryption import decrypt_config
from objstore.importer.minio.settings import stored_settings
from objstore.importer.options import Secrets
from objstore.importer.records import DamageError, ItemError
from objstore.model.distinguished_names import is_dn

__all__ = ["read_identities"]

_RECORD: Final = re.compile(
    r"""config/iam/(?:
        policies/(?P<policies>.+)/policy
        | users/(?P<users>.+)/identity
        | groups/(?P<groups>.+)/members
        | service-accounts/(?!site-replicator-0/identity)(?P<svcaccts>.+)/identity
        | policydb/users/(?P<user_mappings>.+)
        | policydb/groups/(?P<group_mappings>.+)
        | policydb/sts-users/(?P<stsuser_mappings>.+)
        | users/(?P<old_mappings>.+)/policy
    )\.json""",
    re.VERBOSE | re.DOTALL,
)
_ENABLED: Final = ("", "on", "enabled")
_BY_HAND: Final = "create it at the destination"
_EXTERNAL: Final = {
    "MINIO_ETCD_ENDPOINTS": (
        "MinIO kept them in etcd; export them from the running MinIO, "
        "and pass that file to `objstore-node import --iam FILE`"
    ),
    **dict.fromkeys(
        ("MINIO_POLICY_PLUGIN_URL", "MINIO_POLICY_OPA_URL"),
        "a policy plugin, not their policies, decided their access; create them at the destination",
    ),
}


class _Credentials(msgspec.Struct, rename="camel"):
    secret_key: str
    status: str = ""
    session_token: str = ""
    parent_user: str = ""
    expiration: str | None = None
    name: str = ""
    description: str = ""
    comment: str = ""


class _Claims(msgspec.Struct, rename="camel"):
    parent: str
    mode: str = msgspec.field(name="sa-policy")
    session_policy: bytes = b""
    sub: Any = None
    role_arn: Any = None


def read_identities(files: SystemFiles, *, needs_settings: bool = False) -> IamExport:
    """Single records that cannot be used are in `IamExport.obstacles`. Raises `ItemError` if none can be used safely."""
    export = IamExport(policies=dict(MINIO_POLICIES))
    records = [found for path in files.paths("config/iam/") if (found := _RECORD.fullmatch(path))]
    try:
        settings = set(stored_settings(files))
    except ItemError as error:
        if not (records or needs_settings):
            return export
        raise ItemError(f"MinIO's config.json, which can restrict access: {error}") from error
    for name in sorted(settings & _EXTERNAL.keys()) if records else ():
        raise ItemError(_EXTERNAL[name])
    for found in records:
        path, table = found[0], str(found.lastgroup)
        try:
            if (data := files.read(path)) is not None:
                text = decrypt_config(files.secrets, path, data)
                _add(export, table, found[table], text, files.secrets)
        except ItemError as error:
            export.reject(table.replace("old_", "user_"), found[table], str(error))
    _apply_settings(export, settings)
    return export


def _apply_settings(export: IamExport, settings: set[str]) -> None:
    """Reject the keys whose records overstate their access."""
    external = (*export.external_users(), *export.external_groups())
    # Variables can also configure LDAP. Attachments to DNs are then its only trace.
    if "MINIO_IDENTITY_LDAP_SERVER_ADDR" in settings or any(map(is_dn, external)):
        for name in list(export.users):
            export.reject(
                "users", name, f"MinIO used LDAP, which can disable its own users; {_BY_HAND}"
            )
    if "MINIO_API_ROOT_ACCESS" in settings:
        for name, account in list(export.svcaccts.items()):
            if account.parent not in export.users and not is_dn(account.parent):
                export.svcaccts[name] = msgspec.structs.replace(account, status="off")


def _add(export: IamExport, table: str, name: str, text: bytes, secrets: Secrets) -> None:
    if table == "policies":
        export.policies[name] = decode_json(_unwrapped(text, "Policy"), dict[str, Any])
        if "Statement" not in export.policies[name]:
            raise DamageError("its record has no policy")
    elif table == "groups":
        group = decode_json(text, Group)
        export.groups[name] = Group(group.members, _status(group.status))
    elif table == "old_mappings":
        export.user_mappings.setdefault(name, PolicyMapping(decode_json(text, str)))
    elif table.endswith("_mappings"):
        getattr(export, table)[name] = PolicyMapping(decode_json(_unwrapped(text, "policy"), str))
    else:
        key = decode_json(_unwrapped(text, "credentials"), _Credentials)
        if table == "svcaccts":
            export.svcaccts[name] = _service_account(key, secrets)
        elif key.session_token or key.parent_user:
            raise ItemError(f"its record has the credentials of a session; {_BY_HAND}")
        else:
            export.users[name] = User(key.secret_key, _status(key.status))


def _service_account(key: _Credentials, secrets: Secrets) -> ServiceAccount:
    """Only the token has the current claims. The record's `claims` can be those before the last edit."""
    signed, _, signature = key.session_token.encode().rpartition(b".")
    signers = (one.encode(errors="replace") for one in (key.secret_key, secrets.root_password))
    if not any(
        urlsafe_b64encode(hmac.digest(one, signed, "sha512")).rstrip(b"=") == signature
        for one in signers
    ):
        raise ItemError(
            f"its token cannot be verified; set MINIO_ROOT_PASSWORD to the value that MinIO had, or {_BY_HAND}"
        )
    try:
        claims = decode_json(urlsafe_b64decode(signed.partition(b".")[2] + b"=="), _Claims)
    except ValueError as error:
        raise DamageError("its token is damaged") from error
    if claims.parent != key.parent_user or claims.sub or claims.role_arn:
        raise ItemError(f"its permissions came from an external identity provider; {_BY_HAND}")
    inherits = claims.mode == "inherited-policy"
    return ServiceAccount(
        parent=key.parent_user,
        secret_key=key.secret_key,
        session_policy=None if inherits else decode_json(claims.session_policy, dict[str, Any]),
        status="on" if key.status in _ENABLED else "off",
        name=key.name,
        description=key.description or key.comment,
        expiration=None if key.expiration == "0001-01-01T00:00:00Z" else key.expiration,
    )


def _unwrapped(text: bytes, field: str) -> bytes:
    """Return a field of a record. Old releases stored the bare value."""
    return bytes(decode_json(text, dict[str, msgspec.Raw]).get(field, text))


def _status(stored: str) -> str:
    return "enabled" if stored in _ENABLED else "disabled"
