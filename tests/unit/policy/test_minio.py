"""The conversion of MinIO's policies. `tests/e2e/test_import_access.py` compares its results with a real MinIO."""

from __future__ import annotations

import json
import random

from objstore.policy.minio import from_minio
from tests.kit.clients.minio_policies import random_policy


def test_converting_an_already_converted_minio_policy_changes_nothing():
    for seed in range(300):
        converted = from_minio(json.dumps(random_policy(random.Random(seed))))
        assert from_minio(converted) == converted, seed
