"""The words of policies and the operations of S3 are the same."""

from __future__ import annotations

from objstore.policy.vocabulary import BUCKET_ACTIONS, OBJECT_ACTIONS, SERVED_ACTIONS
from objstore.s3.operations import OPERATIONS

WITHOUT_BUCKET = {"s3:listallmybuckets", "s3:createbucket", "s3:preflightrequest"}


def test_policies_can_speak_of_every_operation() -> None:
    """An action that no policy may name could never be given to anybody."""
    asked = {
        right.lower() for row in OPERATIONS for right in row.actions if right.startswith("s3:")
    }
    assert asked - BUCKET_ACTIONS - OBJECT_ACTIONS == WITHOUT_BUCKET
    assert not BUCKET_ACTIONS & OBJECT_ACTIONS


def test_every_action_of_an_operation_counts_as_served() -> None:
    """The conditions of a statement are only validated if it is about a served action."""
    asked = {right.lower() for row in OPERATIONS if row.handler for right in row.actions}
    assert asked - SERVED_ACTIONS == {"s3:preflightrequest"}
