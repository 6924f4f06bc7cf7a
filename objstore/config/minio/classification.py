"""The table that says what becomes of each setting of MinIO. Pure.

A setting that `mc admin config set` has stored has the name of its variable: `api root_access` is `MINIO_API_ROOT_ACCESS`.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Final, NamedTuple

__all__ = ["RULES", "Effect", "Rule", "rule_for"]


class Effect(Enum):
    """The classes of settings."""

    CARRIED = auto()
    HARMLESS = auto()
    """It is left out, and no caller gains anything."""
    RESTRICTING = auto()
    """It cannot be kept, and stops an in-place import until the operator switches it off."""
    PROTECTING = auto()
    """A restriction whose variable stops every start."""


class Rule(NamedTuple):
    """`pattern` matches the start of a name, without `MINIO_`. `note` says what differs. `defaults` set nothing."""

    effect: Effect
    pattern: str
    note: str = ""
    defaults: tuple[str, ...] = ("off",)


_CARRIED, _HARMLESS, _RESTRICTING, _PROTECTING = Effect
# fmt: off
RULES: Final = (
    # Keys and encryption
    Rule(_CARRIED, "ROOT_(USER|PASSWORD)|(ACCESS|SECRET)_KEY|KMS_SECRET_KEY(_FILE)?$"),
    Rule(_CARRIED, "KMS_AUTO_ENCRYPTION$", "new objects report SSE-S3 instead of SSE-KMS"),
    Rule(_PROTECTING, "KMS_|SSE_",
         "objstore cannot use KES or MinIO KMS; set OBJSTORE_VAULT_ADDRESS to keep master keys in Vault, "
         "or MINIO_KMS_SECRET_KEY to keep them in the store"),
    # Access
    Rule(_PROTECTING, "API_ROOT_ACCESS", "the root keys cannot be disabled", ("on",)),
    Rule(_PROTECTING, "(IDENTITY_OPENID|IAM)_JWKS_", "set MINIO_IDENTITY_OPENID_CONFIG_URL instead"),
    Rule(_RESTRICTING, "IDENTITY_OPENID_VENDOR",
         "objstore does not ask Keycloak for removed users; limit their sessions with MINIO_STS_DURATION"),
    Rule(_PROTECTING, "IDENTITY_LDAP_SRV_RECORD_NAME",
         "list the servers in MINIO_IDENTITY_LDAP_SERVER_ADDR, separated by commas"),
    Rule(_PROTECTING, "IDENTITY_LDAP_USERNAME_", "use a lookup account and MINIO_IDENTITY_LDAP_USER_DN_SEARCH_FILTER"),
    Rule(_PROTECTING, "IDENTITY_TLS_", "objstore has no client certificate authentication"),
    Rule(_PROTECTING, "IDENTITY_PLUGIN_", "objstore has no authentication plugins"),
    Rule(_PROTECTING, "POLICY_(PLUGIN|OPA)_|IAM_OPA_", "objstore has no authorization plugins"),
    Rule(_PROTECTING, "AUDIT_", "objstore has no audit targets; set OBJSTORE_AUDIT_LOG to a file or `-` instead"),
    Rule(_PROTECTING, "WORM", "objstore has no WORM mode"),
    Rule(_RESTRICTING, "ETCD_ENDPOINTS", "the users, policies and settings in etcd cannot be read"),
    Rule(_RESTRICTING, "CONFIG$", "objstore does not read MinIO's YAML file"),
    Rule(_RESTRICTING, "INTERFACE", "objstore cannot bind to a device; name its address in --address"),
    Rule(_RESTRICTING, "IDENTITY_LDAP_STS_EXPIRY", "limit the sessions with MINIO_STS_DURATION", ("off", "1h")),
    Rule(_RESTRICTING, "API_OBJECT_MAX_VERSIONS",
         "the number of versions is not limited; use a lifecycle rule", ("off", "10000", str(2**63 - 1))),
    Rule(_CARRIED, "IDENTITY_(LDAP|OPENID)_|STS_DURATION|PROMETHEUS_AUTH_TYPE"),
    Rule(_CARRIED, "API_CORS_ALLOW_ORIGIN", defaults=("*",)),
    Rule(_HARMLESS, "BROWSER_(SESSION_DURATION|HSTS_SECONDS)", "the console has its own session length and security headers"),
    Rule(_HARMLESS, "API_REQUESTS_MAX", "objstore limits concurrent requests by its load"),
    # Events
    Rule(_HARMLESS, "NOTIFY_[A-Z]+_((TLS_)?CLIENT_(TLS_)?CERT|USER_CREDENTIALS|NKEY_SEED)",
         "objstore authenticates to a target only with a password or token"),
    Rule(_HARMLESS, "NOTIFY_[A-Z]+_TLS_SKIP_VERIFY", "objstore verifies the target's certificate"),
    Rule(_CARRIED, "NOTIFY_(WEBHOOK|NATS|REDIS|AMQP|MQTT|KAFKA)_"),
    Rule(_HARMLESS, "(NOTIFY|LOGGER|LAMBDA)_[A-Z]+_ENABLE", "objstore has no such target, and sends nothing to it"),
    Rule(_HARMLESS, "API_SYNC_EVENTS", "events are sent after the response"),
    # Storage
    Rule(_CARRIED, "COMPRESS(ION)?(_ENABLE|_ALLOW_ENCRYPTION|$)|STORAGE_CLASS_STANDARD"),
    Rule(_HARMLESS, "COMPRESS(ION)?_(EXTENSIONS|MIME)", "the content decides which objects are compressed",
         ("*", ".txt,.log,.csv,.json,.tar,.xml,.bin", "text/*,application/json,application/xml",
          "text/*,application/json,application/xml,binary/octet-stream")),
    Rule(_HARMLESS, "API_STALE_UPLOADS_EXPIRY", "unfinished uploads stay unless you set OBJSTORE_ABORT_IDLE_UPLOADS_S", ("24h",)),
    Rule(_HARMLESS, "API_GZIP_OBJECTS", "responses are not compressed"),
    # Addresses, and Bitnami's image
    Rule(_CARRIED, "SITE_REGION|REGION(_NAME)?$"),
    Rule(_CARRIED, "VOLUMES|OPTS|CONFIG_ENV_FILE|(CONSOLE_)?ADDRESS|DOMAIN|SERVER_URL|BROWSER(_REDIRECT_URL)?$"),
    Rule(_CARRIED, "(API|CONSOLE)_PORT_NUMBER|DEFAULT_BUCKETS|SCHEME|CERTS_DIR|DISTRIBUTED_MODE"),
    # Buckets. The importer reports each part of a configuration that has no equivalent, and fails for a policy or a lock.
    Rule(_CARRIED, "bucket (versioning|object-lock|policy|lifecycle|encryption|tagging|notification|quota)"),
    Rule(_HARMLESS, "bucket replication"),
    # Files below .minio.sys
    Rule(_HARMLESS, "config/tier-config", "remote tiers are not imported, so new objects stay on the drives"),
    Rule(_HARMLESS, "config/site-replication", "site replication is not imported, so no change reaches the other sites"),
    # MinIO's own tuning, monitoring and support
    Rule(_HARMLESS, "(API|BATCH|BROWSER|CACHE|CALLHOME|CRAWLER|CREDENTIALS|DRIVE|ETCD|HEAL|ILM|LAMBDA|LOG|LOGGER|NOTIFY)_"),
    Rule(_HARMLESS, "(PROMETHEUS|SCANNER|SITE|STORAGE_CLASS|SUBNET)_"),
    Rule(_HARMLESS, r"\w+_ENABLE(_|$)", "objstore does not know this feature"),
    Rule(_HARMLESS, ""),
)
"""The first match applies. The last row also takes the variables of other programs, such as setup scripts."""
# fmt: on


def rule_for(name: str) -> Rule:
    return next(rule for rule in RULES if re.match(rule.pattern, name.removeprefix("MINIO_")))
