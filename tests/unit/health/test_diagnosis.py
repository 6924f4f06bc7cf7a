"""The cluster diagnosis names differing settings and the problems of each node."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from objstore.config.oidc import OidcSettings
from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.setting_table import Kind, Scope
from objstore.config.settings import Secret, UserSettings, build_settings, setting_rows
from objstore.health.diagnosis import NodeCondition, attempt, problems_in, shared_settings
from objstore.model.errors import Unavailable


def condition(access="root", secret="the secret", **values):
    keys = RootKeys(access, Secret(secret), KeyOrigin.GIVEN, store_key=Secret("ab" * 32))
    return NodeCondition(settings=shared_settings(build_settings(values), keys))


def test_equal_nodes_have_no_problem():
    starting = NodeCondition()
    assert problems_in({"a": condition(), "b": condition(), "c": starting}) == []


def test_each_differing_setting_is_named_with_its_nodes():
    odd = condition("admin", "last year's", default_storage_class="REDUCED_REDUNDANCY", region="eu")
    found = {p.name: p.text for p in problems_in({"a": condition(), "b": odd, "c": condition()})}
    assert found.keys() == {"root_access_key", "root_secret_key", "default_storage_class", "region"}
    assert "STANDARD on a, c; REDUCED_REDUNDANCY on b" in found["default_storage_class"]
    assert "secret 1 on a, c; secret 2 on b" in found["root_secret_key"]


OTHER_VALUES = {
    Kind.FLAG: True,
    Kind.TEXTS: ("other",),
    Kind.PATH: Path("/other"),
    Kind.PATHS: (Path("/other"),),
    Kind.SECRET: Secret("hunter2"),
    Kind.PROVIDERS: (OidcSettings(config_url="u", client_id="c", client_secret="hunter2"),),
    Kind.USERS: (UserSettings(name="ann", access_key="ANN", secret_key=Secret("hunter2")),),
    **dict.fromkeys((Kind.TEXT, Kind.ADDRESS, Kind.CHOICE), "other"),
    **dict.fromkeys((Kind.COUNT, Kind.BYTES, Kind.SECONDS), 7),
}


@pytest.mark.parametrize(
    "row", [row for row in setting_rows() if not row.name.startswith("root_")], ids=lambda r: r.name
)
def test_a_setting_is_compared_as_its_scope_says(row):
    odd = condition(**{row.name: OTHER_VALUES[row.kind]})
    found = problems_in({"a": condition(), "b": odd})
    assert len(found) == (row.scope not in {Scope.PER_NODE, Scope.ENFORCED})
    assert all(row.names[0].startswith(problem.text.split()[0]) for problem in found)
    assert "hunter2" not in repr((odd, found))


def test_equivalent_values_do_not_differ():
    one = condition(domains=("a.test", "b.test"), kms_secret_key=Secret("k"), audit_log="-")
    other = condition(domains=("b.test", "a.test"), kms_secret_key_file=Path("k"), audit_log="f")
    assert problems_in({"a": one, "b": other}) == []


def test_a_node_of_the_last_release_is_compared_by_the_settings_that_it_sends():
    released = {
        "root_access_key": "root",
        "root_secret_key": "95329c9c48bcf1b7fe103deb326343a816513baf0ca1f1db0eb1c98a5e583851",
        "default_storage_class": "STANDARD",
        "region": "us-east-1",
    }
    new = condition(auto_encryption=True)
    assert problems_in({"old": NodeCondition(settings=released), "new": new}) == []


def test_the_root_secret_does_not_leave_its_node():
    assert "the secret" not in repr(condition())


def test_a_shared_problem_is_listed_once_after_those_that_block():
    full = {"etcd": "etcd is full", "nodes": "1 of 3 nodes do not answer"}
    cut_off = NodeCondition(failed_checks={"catalogue": "no quorum"}, notices=full)
    found = problems_in({"a": NodeCondition(notices=full), "b": cut_off})
    assert [(p.text, p.nodes, p.is_blocking) for p in found] == [
        ("no quorum", ("b",), True),
        ("etcd is full", ("a", "b"), False),
        ("1 of 3 nodes do not answer", ("a", "b"), False),
    ]


def test_a_notice_names_only_the_nodes_that_have_its_cause():
    full = NodeCondition(notices={"space": "1 of 2 drives out of space"})
    other = NodeCondition(notices=full.notices, remote_notices=("space",))
    assert [problem.nodes for problem in problems_in({"a": other, "b": full})] == [("b",)]
    assert [problem.nodes for problem in problems_in({"a": other})] == [()]


def test_a_check_that_times_out_does_not_sound_like_a_write():
    async def check():
        raise Unavailable("the request timed out: the outcome is unknown", peer="n1")

    failed = []
    asyncio.run(attempt("the size", check, failed))
    assert failed[0].text == "the size could not be checked: the request timed out (peer=n1)"
