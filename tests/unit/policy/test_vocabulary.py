"""Consistency between the policy actions and the S3 operations table."""

from __future__ import annotations

from objstore.policy.vocabulary import BUCKET_ACTIONS, OBJECT_ACTIONS, SERVED_ACTIONS
from objstore.s3.routing.operations import OPERATIONS

WITHOUT_BUCKET = {
    "s3:listallmybuckets",
    "s3:listennotification",
    "s3:createbucket",
    "s3:preflightrequest",
}


def test_every_operation_has_a_known_policy_action() -> None:
    """An action that no policy can name could never be granted."""
    asked = {
        right.lower() for row in OPERATIONS for right in row.actions if right.startswith("s3:")
    }
    assert asked - BUCKET_ACTIONS - OBJECT_ACTIONS == WITHOUT_BUCKET
    assert not BUCKET_ACTIONS & OBJECT_ACTIONS


def test_actions_of_implemented_operations_are_all_listed_as_supported() -> None:
    """The conditions of a statement are only validated if it is about a served action."""
    asked = {right.lower() for row in OPERATIONS if row.handler for right in row.actions}
    assert asked - SERVED_ACTIONS == {"s3:preflightrequest"}
