"""The core tests, which `make test` runs: the pure packages, and every feature at least once through a server process.

An entry is a file or a directory below `tests/`. Its system tests are not included. Together the entries must take no more than
about three minutes on two cores; `results/times/test.tsv` shows what each file costs.
"""

from __future__ import annotations

PURE = (
    "properties/",
    "unit/api/",
    "unit/config/",
    "unit/consensus/",
    "unit/encryption/",
    "unit/iam/",
    "unit/iceberg/",
    "unit/metadata/state_machine/",
    "unit/model/",
    "unit/observability/",
    "unit/placement/",
    "unit/policy/",
    "unit/s3/",
    "unit/scheduling/",
)
FEATURES = (
    # On one and on three drives: IAM, bucket policies, quotas, rate limits, encryption, key rotation, compression, object lock,
    # lifecycle, snapshots, restores, renames, notifications, the change feed, replication, imports, access logs, inventories,
    # metrics, the scrub and a failed drive.
    "e2e/test_backends.py",
    "e2e/test_audit_log.py",
    "e2e/test_boto3_objects.py",
    "e2e/test_clients_minio.py",
    "e2e/test_integrations.py",
    "e2e/test_live_trace.py",
    "e2e/test_merge.py",
    "e2e/test_presigned_operations.py",
    "e2e/test_restart.py",
    "e2e/test_root_key_rotation.py",
    "e2e/test_rules_of_objects_and_lists.py",
    "e2e/test_rules_servers_get_wrong.py",
    "e2e/test_setup_commands.py",
    "e2e/test_throwaway.py",
    "e2e/test_tls_version.py",
    "e2e/test_trusted_proxies.py",
    "e2e/test_virtual_hosts.py",
    "e2e/test_website.py",
    "compatibility/test_coded_stores.py",
    "unit/cli/admin/test_commands.py",
    "unit/cli/admin/test_credentials.py",
    "unit/cli/admin/test_warehouse.py",
    "unit/minio_takeover/",
    "unit/backup/test_encrypted.py",
    "unit/testing/test_arrangements.py",
    "unit/testing/test_aws_rules.py",
    "unit/testing/test_pytest_plugin.py",
    "unit/testing/test_setup_file.py",
)
CORE_PATHS = tuple(f"tests/{path}" for path in (*PURE, *FEATURES))
