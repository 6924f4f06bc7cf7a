"""Healing around failed drives, and retiring drives, on real processes. A drive fails when its directory is moved away."""

from __future__ import annotations

import json
import re
import shutil
import time
from urllib.parse import urlencode

import pytest

from objstore.model.limits import KIB, MIB
from tests.kit.machines.coded_cluster import BUCKET, CodedCluster, queued_repairs
from tests.kit.machines.files import wipe
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import CURRENT, http_get
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

REBUILT = "Its data was rebuilt on the other drives."
ENDLESS_REBUILD = {"objstore.jobs.healing.rebuild._PROPAGATION_S": 3600}
PULL = "can be pulled"


class Store(CodedCluster):
    """A cluster or a standalone server with a small catalog, which marks a drive out after `delay`."""

    def __init__(self, folder, *, nodes, drives, tuned=None):
        super().__init__(folder, nodes=nodes, drives=drives, tuned=SMALL | (tuned or {}))
        self.delay = "1s"

    def start(self, node, code=CURRENT, options=()):
        super().start(node, code, ("--drive-out-after-s", self.delay, *options))

    def begin(self):
        if len(self.nodes) > 1:
            self.bootstrap(len(self.nodes))
        else:
            self.revive(0)
            self.s3.create_bucket(Bucket=BUCKET)
        self.write("before")

    def write(self, prefix):
        for size in (100, 40 * KIB, 300 * KIB, MIB):
            self.put([f"{prefix}/{size}-{number}" for number in range(3)], size)

    def command(self, *words, node=0):
        return self.run(CURRENT, *map(str, words), "--url", self.url(node))

    def drive(self, path):
        cluster = self.admin(0, "cluster")
        drives = (*cluster["drives"], *cluster["released"])
        return next(one for one in drives if one["directory"].endswith(str(path)))

    def wait_for(self, text, *paths):
        for path in paths:
            wait_until(
                lambda path=path: self.drive(path),
                self.log_tails,
                accept=lambda drive: text in drive["next_step"],
                every_s=0.2,
            )

    def wait_until_healthy(self, node=0):
        wait_until(
            lambda: self.command("status", node=node),
            self.log_tails,
            accept=lambda done: not done.returncode and "is running" not in done.stdout,
            every_s=0.5,
        )

    def leave_out(self, node, *paths):
        self.stop(node)
        self.changed[node] = [one for one in self.directories(node) if one not in paths]
        self.revive(node)

    def health(self, node):
        return json.loads(http_get(f"{self.url(node)}/_/health/cluster"))

    def shard_states(self):
        found = [
            self.admin(0, f"explain?{urlencode({'bucket': BUCKET, 'key': key})}")
            for key in self.bodies
        ]
        return {s["state"] for one in found for block in one["blocks"] for s in block["shards"]}


@pytest.fixture
def folder():
    with quick_directory() as folder:
        yield folder


def fail(*paths):
    for path in paths:
        path.rename(path.with_suffix(".away"))


def test_a_server_heals_until_its_scheme_needs_all_drives(folder):
    with Store(folder, nodes=1, drives=9, tuned=ENDLESS_REBUILD) as store:
        store.begin()
        assert (
            "5 catalog replicas; requests and stored objects survive the loss of 2 drives"
            in " ".join(store.log(0).split())
        )
        paths = store.directories(0)
        fail(*paths[:2])
        store.write("during")
        store.wait_for(REBUILT, *paths[:2])
        # The third drive fails while it is being rebuilt.
        wipe(paths[2])
        wait_until(lambda: "rebuild_started" in store.log(0), store.log_tails)
        fail(paths[2])
        store.wait_for(REBUILT, paths[2])
        wait_until(lambda: store.command("status"), accept=lambda done: "Job" not in done.stdout)
        assert store.shard_states() == {"good"}
        limits = store.admin(0, "tolerance")
        assert limits["reads"]["drives"]["count"] == limits["writes"]["drives"]["count"] == 2
        status = store.command("status")
        assert (status.returncode, "6 of 9 drives online" in status.stdout) == (1, True)
        assert "cannot be read" not in status.stdout

        # With the first three, these are all drives that had a copy of the control store.
        fail(*paths[3:5])
        store.wait_for("too few for the scheme 4+2", *paths[3:5])
        store.s3.create_bucket(Bucket="later")
        store.restart(0)
        store.verify()


def test_no_drive_is_marked_out_if_the_scheme_needs_another_dead_one(folder):
    with Store(folder, nodes=1, drives=7) as store:
        store.begin()
        store.leave_out(0, *(paths := store.directories(0)[:2]))
        # The obstacle is reported at once. With this delay, the first mark shows that `drive_out_after_s` has passed.
        wait_until(lambda: all(store.drive(path)["mark"] for path in paths), store.log_tails)
        # The job decides on the mark `out` after it has written that mark, and again every 0.25 s. A denial leaves no trace.
        time.sleep(2)
        store.wait_for("too few for the scheme 4+2", *paths)
        assert [store.drive(path)["mark"] for path in paths] == ["catalog"] * 2
        assert re.findall(r"drive_marked .* mark=(\w+)", store.log(0)) == ["catalog"] * 2


def test_a_drive_that_returns_or_is_replaced_gets_data_again(folder):
    with Store(folder, nodes=1, drives=8) as store:
        store.begin()
        returning, replaced = store.directories(0)[:2]
        fail(returning, replaced)
        store.wait_for(REBUILT, returning, replaced)
        store.s3.delete_object(Bucket=BUCKET, Key=(key := f"before/{MIB}-0"))
        del store.bodies[key]
        wait_until(
            lambda: store.command("job", "list").stdout, accept=lambda out: "garbage" not in out
        )
        returning.with_suffix(".away").rename(returning)
        store.stop(0)
        new = replaced.with_name("new")
        store.changed[0] = [new if one == replaced else one for one in store.directories(0)]
        store.revive(0)
        wait_until(lambda: not any(one["mark"] for one in store.admin(0, "cluster")["drives"]))
        store.wait_until_healthy()
        assert all(
            any(path in shard.parents for shard in store.shards()) for path in (returning, new)
        )
        store.verify()


def test_shards_stay_without_room_or_with_a_delay_of_zero(folder):
    with Store(folder, nodes=1, drives=7) as store:
        store.begin()
        path = store.directories(0)[0]
        store.stop(0)
        store.changed[0] = store.directories(0)[1:]
        store.start(0, options=("--reserve-bytes", str(shutil.disk_usage(folder).free - 100 * MIB)))
        store.wait_ready(0)
        store.wait_for("too little free space", path)
        assert "too little free space" in store.command("drive", "retire", path).stderr
        store.delay = "0"
        store.restart(0)
        store.wait_for("Its object data is not rebuilt", path)
        assert store.drive(path)["mark"] == "catalog"


def test_retire_a_working_drive(folder):
    with Store(folder, nodes=1, drives=4) as store:
        store.begin()
        first, second = store.directories(0)[:2]
        plan = json.loads(store.command("drive", "retire", first, "--dry-run", "--json").stdout)
        assert (plan["rewrites_data"], store.drive(first)["mark"]) == (True, "")
        for words, error in (([first, "--undo"], "is not retired"), (["x"], "is not a drive")):
            assert error in store.command("drive", "retire", *words).stderr

        assert store.command("drive", "retire", plan["drive_id"]).returncode == 0
        assert "too few to keep the redundancy" in store.command("drive", "retire", second).stderr
        store.wait_for(PULL, first)
        assert store.command("drive", "retire", first, "--undo").returncode == 0
        store.wait_until_healthy()
        assert store.admin(0, "cluster")["scheme"] == "2+2"

        assert store.command("drive", "retire", first).returncode == 0
        store.wait_for(PULL, first)
        # Without its catalog, the same disk gets a new ID.
        (first / "catalog.sqlite").unlink()
        wait_until(lambda: store.drive(first)["drive_id"] != plan["drive_id"], store.log_tails)
        store.wait_for(PULL, first)
        store.leave_out(0, first)
        shutil.rmtree(first)
        store.wait_until_healthy()
        assert PULL in store.command("drive", "list").stdout
        assert (store.health(0)["drives"], store.health(0)["drives_offline"]) == (3, 0)
        assert (store.shard_states(), "OFFLINE" in store.log(0)) == ({"good"}, False)
        assert not store.admin(0, "capacity")["is_physical_partial"]
        for words in (["check"], ["backup", "--to", str(folder / "backup")]):
            done = store.run(CURRENT, *words, *map(str, store.directories(0)))
            assert (done.returncode, "not listed" in done.stdout + done.stderr) == (0, False), done
        assert (
            store.run(CURRENT, "check", *map(str, (first, *store.directories(0)))).returncode == 0
        )
        store.verify()


@pytest.mark.usefixtures("etcd_program")
def test_a_cluster_heals_around_a_drive_that_is_left_out(folder):
    with Store(folder, nodes=3, drives=4) as store:
        store.begin()
        path = store.directories(1)[-1]
        store.leave_out(1, path)
        store.write("during")
        store.operate("wait")
        assert store.shard_states() == {"good"}
        for node in store.nodes:
            status = store.command("status", node=node)
            assert (status.returncode, "11 of 12 drives online" in status.stdout) == (1, True)
            assert store.health(node)["store_drives_offline"] == 1
        assert f"drive {path} is offline: belongs to the store" in store.operate("status")

        done = store.command("drive", "retire", f"{store.peer_address(1)}:{path}", node=2)
        assert done.returncode == 0, done.stderr
        for node in store.nodes:
            store.wait_until_healthy(node)
        store.operate("status", "--strict")
        store.verify()

        # This node has never seen the other one's drive list.
        store.stop(2)
        store.restart(0)
        assert "7 of 11 drives online" in store.command("status").stdout
        assert str(store.directories(2)[0]) in store.ask("status").stdout
        assert (store.health(0)["store_drives"], store.health(0)["store_drives_offline"]) == (11, 4)


@pytest.mark.extended
@pytest.mark.usefixtures("etcd_program")
@pytest.mark.parametrize(
    "steps", [[[(3, 3)], [(3, 2)], [(3, 1)], [(3, 0)]], [[(0, 0), (1, 0)], [(2, 0)], [(3, 0)]]]
)
def test_drives_fail_until_twelve_are_left(folder, steps):
    with Store(folder, nodes=4, drives=4) as store:
        store.begin()
        for number, step in enumerate(steps):
            paths = [store.directories(node)[drive] for node, drive in step]
            fail(*paths)
            store.write(f"during-{number}")
            store.wait_for(REBUILT, *paths)
            store.operate("wait")
            store.s3.create_bucket(Bucket=f"bucket-{number}")
            store.verify()
        wait_until(lambda: not queued_repairs(store), store.log_tails, every_s=0.5)
        assert (store.admin(0, "cluster")["scheme"], store.shard_states()) == ("8+4", {"good"})
        fail(last := store.directories(0)[1])
        store.wait_for("too few for the scheme 8+4", last)
