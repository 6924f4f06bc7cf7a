"""The cluster diagnosis names differing settings and the problems of each node."""

from __future__ import annotations

from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import S3Settings, Secret
from objstore.membership.diagnosis import NodeCondition, problems_in, shared_settings


def condition(access="root", secret="the secret", **s3):
    keys = RootKeys(access, Secret(secret), KeyOrigin.GIVEN, store_key=Secret("ab" * 32))
    return NodeCondition(settings=shared_settings(S3Settings(**s3), keys))


def test_equal_nodes_have_no_problem():
    starting = NodeCondition()
    assert problems_in({"a": condition(), "b": condition(), "c": starting}) == []


def test_each_differing_setting_is_named_with_its_nodes():
    odd = condition("admin", "last year's", default_storage_class="REDUCED_REDUNDANCY", region="eu")
    found = {p.name: p.text for p in problems_in({"a": condition(), "b": odd, "c": condition()})}
    assert found.keys() == {"root_access_key", "root_secret_key", "default_storage_class", "region"}
    assert "STANDARD on a, c; REDUCED_REDUNDANCY on b" in found["default_storage_class"]
    assert "secret 1 on a, c; secret 2 on b" in found["root_secret_key"]


def test_the_root_secret_does_not_leave_its_node():
    assert "the secret" not in repr(condition())


def test_a_shared_problem_is_listed_once_after_those_that_block():
    full = {"etcd": "etcd is full", "nodes": "1 of 3 nodes do not answer"}
    cut_off = NodeCondition(failed_checks={"catalogue": "no quorum"}, notices=full)
    found = problems_in({"a": NodeCondition(notices=full), "b": cut_off})
    assert [(p.text, p.nodes, p.is_blocking) for p in found] == [
        ("no quorum", ("b",), True),
        ("etcd is full", ("a", "b"), False),
    ]
