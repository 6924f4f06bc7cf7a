"""A setup file that refers to everything that a file can expect from its store, and what a test server makes of it."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

IAM = "arn:aws:iam::776845142264"
ROLE = f"{IAM}:role/deployer"
NOTES = (
    "buckets.photos.notification is left out",
    "buckets.photos.replication is left out",
    "buckets.photos.inventory foreign is left out",
    "destination bucket logs is created",
    "destination bucket reports is created",
    "The policy by-hand of users.app is left out",
    "The policy by-hand of groups.staff is left out",
    "The policy fence of users.app.permissions_boundary is left out",
    "The group admins of users.app is left out",
    "undeclared user by-hand is created",
    f"names {ROLE}, which does not exist here",
    "the store has no account 111122223333",
)


def _policy(*statements: object) -> dict[str, object]:
    return {"Version": "2012-10-17", "Statement": statements}


def _on_photos(effect: str, action: str, *principals: str, **more: object) -> dict[str, object]:
    statement: dict[str, object] = {
        "Effect": effect,
        "Action": action,
        "Resource": "arn:aws:s3:::photos/*",
    }
    return statement | {"Principal": {"AWS": principals}} | more


def _inventory(name: str, **destination: object) -> dict[str, object]:
    destination = {"Bucket": "arn:aws:s3:::reports", "Format": "CSV"} | destination
    return {
        "Id": name,
        "IsEnabled": True,
        "IncludedObjectVersions": "Current",
        "Schedule": {"Frequency": "Daily"},
        "Destination": {"S3BucketDestination": destination},
    }


_KMS = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "alias/in-vault"}
_QUEUE = {"QueueArn": "arn:aws:sqs:us-east-1:111122223333:jobs", "Events": ["s3:ObjectCreated:*"]}
_REPLICA = {"Status": "Enabled", "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::far/photos"}}
_OTHER_KEY = {"StringEquals": {"s3:x-amz-server-side-encryption-aws-kms-key-id": "payroll"}}
_PHOTOS = {
    "encryption": {"Rules": [{"ApplyServerSideEncryptionByDefault": _KMS}]},
    "notification": {"QueueConfigurations": [_QUEUE]},
    "replication": {"Role": f"{IAM}:role/replication", "Rules": [_REPLICA]},
    "logging": {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": "photos/"}},
    "inventory": [
        _inventory("own", Encryption={"SSEKMS": {"KeyId": "arn:aws:kms:us-east-1:1:key/reports"}}),
        _inventory("foreign", AccountId="111122223333"),
    ],
    "policy": _policy(
        _on_photos("Allow", "s3:GetObject", ROLE, f"{IAM}:user/reader", f"{IAM}:user/team/ada"),
        _on_photos("Allow", "s3:GetObject", "AIDAJQABLZS4A3QDU576Q", "111122223333"),
        _on_photos("Allow", "s3:PutObject", f"{IAM}:user/reader", Condition=_OTHER_KEY),
        _on_photos("Deny", "s3:*", "arn:aws:iam::111122223333:user/app"),
        _on_photos("Deny", "s3:*", "arn:aws:sts::776845142264:assumed-role/guest/one"),
    ),
}
_EXTERNAL = {
    "Effect": "Allow",
    "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::homes/${ldap:username}/*",
    "Condition": {"ForAnyValue:StringEquals": {"jwt:groups": "staff"}},
}
_KEEP = {"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::locked/*"}
_ASSUME = {"Effect": "Allow", "Action": "sts:AssumeRole", "Resource": ROLE}
_FILE = {
    "serial": 7,
    "buckets": {"photos": _PHOTOS, "locked": {"object_lock": {"ObjectLockEnabled": "Enabled"}}},
    "policies": {
        "external": _policy(_EXTERNAL),
        "tables": _policy({"Effect": "Allow", "Action": "s3tables:*", "Resource": "*"}),
        "operator": _policy({"Effect": "Allow", "Action": "admin:ServerInfo"}),
    },
    "groups": {"staff": {"policies": ["readwrite", "by-hand"]}},
    "users": {
        "app": {
            "secret_key": {"env": "APP_SECRET"},
            "groups": ["staff", "admins"],
            "policies": ["by-hand", "external"],
            "inline_policies": {"own": _policy(_KEEP, _ASSUME)},
            "permissions_boundary": "fence",
        },
        "reader": {"secret_key": {"file": "absent"}, "second_key": {"access_key": "reader-2"}},
        "objstore": {"secret_key": {"env": "ABSENT_SECRET"}},
    },
    "service_accounts": {"nightly": {"user": "by-hand"}},
}


def write_production(folder: Path) -> Path:
    (path := folder / "production.json").write_text(json.dumps(_FILE), encoding="utf-8")
    return path


def check_production(root: Any, client_of: Callable[[str], Any]) -> None:
    """`root` is an S3 client, and `client_of` returns that of a declared user."""
    client_of("app").put_object(Bucket="photos", Key="k", Body=b"v")
    reader = client_of("reader")
    assert "in-vault" in reader.get_object(Bucket="photos", Key="k")["SSEKMSKeyId"]
    reader.put_object(
        Bucket="photos", Key="p", ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll"
    )
    for name in ("reader", "nightly"):
        with pytest.raises(ClientError, match="AccessDenied"):
            client_of(name).delete_object(Bucket="photos", Key="k")
    assert root.get_bucket_logging(Bucket="photos")["LoggingEnabled"]["TargetBucket"] == "logs"
    inventories = root.list_bucket_inventory_configurations(Bucket="photos")
    assert [one["Id"] for one in inventories["InventoryConfigurationList"]] == ["own"]
    assert root.get_bucket_versioning(Bucket="locked")["Status"] == "Enabled"
