"""Seeded sequences of edits, reverts, slips, revocations, `apply` and restarts, on server processes.

After each step, exactly the keys that the right file declares work, except those that were revoked. So do the things that no
file declares: a service account of the user `anchor`, and a Deny that is bound to that user's ID.
"""

from __future__ import annotations

import json
import random
from contextlib import suppress
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError
from minio import MinioAdmin
from minio.credentials import StaticProvider

from tests.http.test_setup_file import USER_ARN, allow, policy
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.tiers import scaled

pytestmark = pytest.mark.system

USERS, ACCOUNTS = ("amy", "bob", "cat"), ("job-1", "job-2", "job-3")
MANUAL = ("manual", "secret-of-manual")
OTHER_TEAM = '[buckets.other]\n[users.other]\nsecret_key = { file = "anchor" }\n'


def text_of(names):
    lines = ["[buckets.box]"]
    for name in ("anchor", *USERS, *ACCOUNTS):
        secret = f'secret_key = {{ file = "{name}" }}'
        if name in names and name in ACCOUNTS:
            lines += [f"[service_accounts.{name}]", 'user = "anchor"', secret]
        elif name in names:
            lines += [f"[users.{name}]", secret, 'policies = ["readwrite"]']
    return "\n".join(lines)


class Operator:
    """Takes the steps, and keeps the model: the right file, its secrets and the revoked keys."""

    def __init__(self, store, rng):
        self.store, self.rng, self.steps = store, rng, []
        self.files = [frozenset({"anchor", "amy", "bob", "job-1", "job-2"})]
        self.versions = dict.fromkeys(("anchor", *USERS, *ACCOUNTS), 0)
        self.created, self.revoked = set(self.files[0]), set()
        for node in store.nodes:
            self.deploy(node, text_of(self.files[0]))
            store.start(node, options=self.options(node))
        for node in store.nodes:
            store.wait_ready(node)
        admin = MinioAdmin(
            endpoint=urlsplit(store.url(0)).netloc,
            credentials=StaticProvider(*self.pair("anchor")),
            secure=False,
        )
        admin.add_service_account(access_key=MANUAL[0], secret_key=MANUAL[1])
        denial = allow("kept/*", Effect="Deny", Principal={"AWS": USER_ARN + "anchor"})
        store.client(0, attempts=5).create_bucket(Bucket="kept")
        store.client(0).put_bucket_policy(Bucket="kept", Policy=json.dumps(policy(denial)))

    def pair(self, name, version=None):
        return name, f"secret-{name}-{self.versions[name] if version is None else version}"

    def path(self, node):
        return self.store.folder / f"setup-{node}" / "setup.toml"

    def options(self, node):
        return "--setup-file", str(self.path(node))

    def deploy(self, node, text, *, has_old_secrets=False):
        self.path(node).parent.mkdir(exist_ok=True)
        for name, version in self.versions.items():
            version = max(0, version - has_old_secrets)  # noqa: PLW2901
            self.path(node).with_name(name).write_text(self.pair(name, version)[1])
        self.path(node).write_text(text)

    def restart(self, node=None):
        node = self.rng.choice(self.store.nodes) if node is None else node
        self.store.restart(node, options=self.options(node))

    # --- steps

    def roll_out(self, names, *, by_command):
        """Every node must report that its new file is not the applied one, until a start or the command applies it."""
        self.files.append(names)
        for node in self.store.nodes:
            self.deploy(node, text_of(names))
        wait_until(lambda: len(self.warning_nodes()) == len(self.store.nodes), "the warnings")
        self.created |= names
        if not by_command:
            self.restart()
            return
        url = self.store.url(self.rng.choice(self.store.nodes))
        self.store.run(CURRENT, "apply", str(self.path(0)), "--url", url).check_returncode()
        self.revoked = self.created - names

    def edit(self, *, by_command=False):
        changed = self.rng.sample(USERS + ACCOUNTS, 2)
        self.roll_out(self.files[-1] ^ {*changed}, by_command=by_command)

    def apply(self):
        self.edit(by_command=True)

    def revert(self):
        if earlier := [names for names in self.files if names != self.files[-1]]:
            self.roll_out(self.rng.choice(earlier), by_command=False)

    def rotate(self):
        name = self.rng.choice(sorted(self.files[-1]))
        self.versions[name] += 1
        self.revoked.discard(name)
        self.roll_out(self.files[-1], by_command=False)

    def revoke(self):
        for name in sorted(self.files[-1] & {*USERS} - self.revoked)[:1]:
            words = "key", "remove", name, name, "--url", self.store.url(0)
            self.store.run(CURRENT, *words).check_returncode()
            self.revoked.add(name)

    def slip(self, *texts, has_old_secrets=False):
        node = self.rng.choice(self.store.nodes)
        for text in texts:
            self.deploy(node, text, has_old_secrets=has_old_secrets)
            self.restart(node)
            assert not self.working_keys(node) & self.dead_keys()
        self.deploy(node, text_of(self.files[-1]))
        self.restart(node)

    def truncated(self):
        lines = text_of(self.files[-1]).split("\n")
        ends = [n + 1 for n, line in enumerate(lines) if not line.startswith("[service_accounts")]
        return "\n".join(lines[: self.rng.choice(ends)])

    def truncate(self):
        self.slip(*(self.truncated() for _ in range(self.rng.choice((1, 2)))))

    def use_wrong_file(self):
        self.slip(OTHER_TEAM)

    def use_outdated_file(self):
        self.slip(text_of(self.rng.choice(self.files)), has_old_secrets=True)

    # --- checks

    def warning_nodes(self):
        notices = (self.store.admin(node, "cluster")["problems"] for node in self.store.nodes)
        return [one for one in notices if "setup" in one]

    def dead_keys(self):
        old = {
            self.pair(name, n) for name, version in self.versions.items() for n in range(version)
        }
        return old | {*map(self.pair, self.revoked)}

    def working_keys(self, node):
        found = set()
        for keys in {MANUAL, *map(self.pair, self.versions), *self.dead_keys()}:
            with suppress(ClientError):
                self.store.client(node, keys=keys, attempts=5).list_objects_v2(Bucket="box")
                found.add(keys)
        return found

    def check(self):
        wait_until(lambda: not self.warning_nodes(), f"the end of the warnings after {self.steps}")
        node = self.rng.choice(self.store.nodes)
        expected = {MANUAL, *map(self.pair, self.files[-1] - self.revoked)}
        assert self.working_keys(node) == expected, self.steps
        with pytest.raises(ClientError, match="AccessDenied"):
            self.store.client(node, keys=self.pair("anchor")).put_object(Bucket="kept", Key="a")


STEPS = (
    *(Operator.edit, Operator.apply, Operator.revert, Operator.rotate, Operator.revoke),
    *(Operator.restart, Operator.truncate, Operator.use_wrong_file, Operator.use_outdated_file),
)


@pytest.mark.parametrize("seed", range(scaled(1, 8)))
@pytest.mark.parametrize("nodes", [1, 3])
def test_the_right_file_restores_the_right_state(tmp_path, nodes, seed):
    if nodes > 1:
        require("etcd")
    rng = random.Random(seed * 10 + nodes)
    steps = [*STEPS] * scaled(2 if nodes == 1 else 1, 3)
    rng.shuffle(steps)
    with MixedCluster(tmp_path, nodes=nodes, tuned=TINY) as store:
        operator = Operator(store, rng)
        for step in steps:
            operator.steps.append(step.__name__)
            step(operator)
            operator.check()
