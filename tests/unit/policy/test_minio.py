"""The conversion of MinIO's policies. `tests/e2e/test_import_access.py` compares its results with a real MinIO."""

from __future__ import annotations

import json
import random

import pytest

from objstore.model.errors import MalformedPolicy
from objstore.policy.document import compile_bucket_policy, compile_identity_policy, widened
from objstore.policy.minio import from_minio
from objstore.policy.minio_statements import minio_restrictions, wider_deny
from tests.kit.clients.minio_policies import random_policy


def test_converting_an_already_converted_minio_policy_changes_nothing():
    for seed in range(300):
        converted = from_minio(json.dumps(random_policy(random.Random(seed))))
        assert from_minio(converted) == converted, seed


@pytest.mark.parametrize("widen", [minio_restrictions, wider_deny])
def test_every_valid_policy_can_be_widened(widen):
    """A request widens the stored policy, so it is too late to reject it."""
    for seed in range(300):
        bucket = "box" * (seed % 2)
        text = json.dumps(random_policy(random.Random(seed), bucket)).encode()
        try:
            old = compile_bucket_policy(text, bucket) if bucket else compile_identity_policy(text)
        except MalformedPolicy:
            continue
        before, after = (
            {(s.number, s.is_allow, s.principals) for s in one.statements}
            for one in (old, widened(old, text, widen))
        )
        assert before == after
