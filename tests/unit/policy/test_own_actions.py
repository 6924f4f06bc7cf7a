"""A policy can name every `objstore:` action that the server authorizes. Any other name is rejected as a typing error."""

import re
from pathlib import Path

import objstore
from objstore.policy.vocabulary import SERVED_ACTIONS


def test_declared_objstore_policy_actions_equal_those_used_in_the_source():
    used = {
        action.lower()
        for path in Path(objstore.__file__).parent.rglob("*.py")
        for action in re.findall(r'"(objstore:\w+)"', path.read_text())
    }
    used.remove("objstore:createshare")  # only a name in the audit log
    used.remove("objstore:partitions")  # a bucket tag
    used.remove("objstore:headtarget")  # a condition key
    # No policy can grant these.
    used -= {"objstore:applysetup", "objstore:exportsetup", "objstore:rotaterootkeys"}
    assert used == {action for action in SERVED_ACTIONS if action.startswith("objstore:")}
