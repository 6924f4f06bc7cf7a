"""Random steps and mistakes of an operator who replaces MinIO, and who follows the remedies of the messages and the guide.

No object may lose its last copy, a server that lacks objects of its volumes must say so, and the remedies must lead to a running
server. objstore runs as real processes. MinIO and a release before 0.4.0 are represented by the files that they write.
"""

from __future__ import annotations

import os
import random
import re
import shlex
import shutil
import uuid
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

from objstore.config.volumes import MINIO_NAME, STORE_NAME, has_minio_data, has_store
from objstore.minio_takeover import state
from objstore.outbound.errors import OutboundError
from tests.kit.machines.takeover_volumes import Site, format_plain, put_plain
from tests.kit.minio_files import ConstructedSet, write_file

pytestmark = pytest.mark.system
FIRST = int(os.environ.get("OBJSTORE_SEED", "0"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("OBJSTORE_SEQUENCES", "8")))
GUIDE = (Path(__file__).parents[2] / "docs/migrating-from-minio.md").read_text()
ADVICE = (
    GUIDE.partition("What to do |\n|---|---|\n")[2]
    .partition("\n\n")[0]
    .replace("`", "")
    .splitlines()
)
CHANGES = ("os.rename", "os.remove", "os.rmdir", "os.link", "subprocess.Popen")
REMEDIES = {
    r"start (?:the server )?again": "start",
    r"go back to MinIO": "minio",
    r"(?:with|set) (OBJSTORE_\w+)=(true)": "set_variable",
    r"unset (OBJSTORE_\w+)": "set_variable",
    r"mount and name|check the mounts": "put_back",
    r"put \.objstore\.sys back": "put_back",
    r"name the volumes of a standalone server": "start",
    r"remove the causes": "repair",
    r"copy [\w ]+ with an S3 client": "upload",
    r"rename (\S+) to (\S+) in every volume": "rename",
    r"move (\S+) and MinIO's bucket directories out of the volumes": "move_minio",
    r"move (\S+) out of the volumes": "move_out",
    r"move them out of": "move_minio",
    r"name (/[^,]+?) instead": "name",
    r"make that a symbolic link": "link",
    r"run cleanup-minio again": "cleanup",
    r"run(?: on the server)?:\s+\S*objstore-node (.+)": "command",
}


def remedies(text):
    return [
        (name, one.groups())
        for form, name in REMEDIES.items()
        if (one := re.search(f"(?i){form}", text))
    ]


def body(key):
    return key.encode() * 50


class Operator(Site):
    """Every object has a key of its own in the bucket `box`."""

    def __init__(self, home, drives, rng):
        super().__init__(home)
        self.rng, self.is_plain, self.numbers = rng, drives == 0, count()
        self.volumes = self.named = [home / f"data/drive{n}" for n in range(drives or 1)]
        self.keys, self.steps, self.has_acknowledged = {"first"}, [], False
        self.elsewhere = set()
        """The keys that the operator has knowingly left behind."""

    def do(self, step, *arguments):
        self.steps.append((step, *arguments))
        getattr(self, step)(*arguments)

    def new_key(self):
        self.keys.add(key := f"k{next(self.numbers)}")
        return key

    def served(self):
        found = set()
        for key in self.keys:
            with suppress(OutboundError):
                assert self.request("GET", f"box/{key}").body == body(key)
                found.add(key)
        return found

    def in_files(self, pattern):
        """Return the keys whose files MinIO has on all drives."""
        name = "" if self.is_plain else "/xl.meta"
        return {
            key
            for key in self.keys
            if len([*self.home.glob(f"{pattern}/box/{key}{name}")]) >= len(self.volumes)
        }

    def start(self, uploads=(), **variables):
        with self.server(*self.named, **variables) as code:
            self.is_up = code is None
            if not self.is_up:
                assert code < 0 or (code == 2 and remedies(self.said)), self.said
                return
            self.last_served = self.served()
            if self.keys - self.last_served - self.elsewhere and not self.has_acknowledged:
                assert re.search(
                    "NOT IMPORTED|NOT SERVED|UNFINISHED|not served|empty store", self.said
                ), self.said
            self.request("PUT", "box")
            for key in (*uploads, self.new_key()):
                self.request("PUT", f"box/{key}", body=body(key))
                self.last_served.add(key)

    def killed_start(self):
        self.start(
            **self.hook(CHANGES, self.rng.randint(1, 14 * len(self.volumes)), KILL_BEFORE_SERVING)
        )

    def wrong_mount(self):
        (empty := self.home / f"empty{next(self.numbers)}").mkdir()
        wrong = self.rng.choice([empty, self.home / "data"])
        before = sorted(wrong.iterdir())
        with self.server(wrong, OBJSTORE_IMPORT_MINIO="true") as code:
            assert (code, sorted(wrong.iterdir())) == (2, before), self.said
        self.said = ""

    def minio(self, key=None):
        """MinIO starts, formats the volumes unless they are its own, and may get an object."""
        key = key or (self.rng.random() < 0.6 and self.new_key())
        scratch = self.home / "scratch"
        if self.is_plain:
            format_plain(scratch / "drive0")
            if key:
                put_plain(scratch / "drive0", f"box/{key}", body(key))
        else:
            parity = len(self.volumes) // 2
            drives = ConstructedSet(
                scratch, len(self.volumes) - parity, parity, installation=str(uuid.uuid4())
            )
            if key:
                drives.put(f"box/{key}", body(key))
        for path in (
            scratch.glob("*/*/format.json") if any(map(has_minio_data, self.volumes)) else ()
        ):
            path.unlink()
        shutil.copytree(scratch, self.home / "data", dirs_exist_ok=True)
        shutil.rmtree(scratch)
        for volume in self.volumes:
            write_file(volume / MINIO_NAME / f"tmp/{uuid.uuid4()}", b"")

    def older_release(self):
        """It refuses MinIO's files, and does not see the hidden store."""
        if all({path.name for path in one.iterdir()} == {STORE_NAME} for one in self.volumes):
            shutil.copytree(self.prepared("ordinary"), self.home / "data", dirs_exist_ok=True)

    def late_file(self):
        if self.is_plain:
            write_file(self.volumes[0] / "box" / (key := self.new_key()), body(key))

    def damage(self):
        if (self.volumes[0] / "box").exists():
            with suppress(FileExistsError):
                (self.volumes[0] / "box/link").symlink_to("missing")

    def cleanup(self, **variables):
        code = self.run("cleanup-minio", *self.named, **variables)
        assert code <= 0 or (code == 2 and remedies(self.said)), self.said

    def killed_cleanup(self):
        self.cleanup(**self.hook(CHANGES, self.rng.randint(1, 16 * len(self.volumes))))

    def raced_cleanup(self):
        """A file arrives at any moment of the command."""
        if not self.is_plain:
            return
        key = f"k{next(self.numbers)}"
        path, sign = self.volumes[0] / "box" / key, self.home / key
        action = f"os.makedirs('{path.parent}', exist_ok=True); open('{path}', 'wb').write({body(key)}); open('{sign}', 'w')"
        self.cleanup(**self.hook((*CHANGES, "os.scandir"), self.rng.randint(1, 50), action))
        self.keys |= {key} if sign.exists() else set()

    def follow(self, text):
        if found := remedies(text):
            name, arguments = self.rng.choice(found)
            self.said = ""
            self.do(name, *arguments)

    def follow_guide(self):
        """The operator may pick the wrong row."""
        hidden = " ".join(str(one / STORE_NAME) for one in self.volumes)
        self.follow(self.rng.choice(ADVICE).replace(f"/data/{STORE_NAME}", hidden))

    def set_variable(self, name, value="false"):
        self.environment[name] = value

    def repair(self):
        (self.volumes[0] / "box/link").unlink(missing_ok=True)

    def upload(self):
        self.start(self.in_files("data/*"))

    def rename(self, old, new):
        new += str(next(self.numbers)) if os.path.lexists(self.volumes[0] / new) else ""
        for volume in self.volumes:
            with suppress(FileNotFoundError):
                (volume / old).rename(volume / new)

    def put_back(self):
        if earlier := sorted(self.volumes[0].glob(".objstore.old*")):
            self.rename(STORE_NAME, ".objstore.old")
            self.rename(earlier[0].name, STORE_NAME)

    def move_out(self, *names):
        self.elsewhere |= self.keys if STORE_NAME in names else self.in_files("data/*")
        place = self.home / f"moved{next(self.numbers)}"
        for volume in self.volumes:
            (place / volume.name).mkdir(parents=True)
            for name in names:
                with suppress(FileNotFoundError):
                    (volume / name).rename(place / volume.name / name)

    def move_minio(self, *names):
        self.move_out(*names, "box")

    def name(self, paths):
        self.named = [*map(Path, paths.split())]

    def link(self):
        for volume in self.volumes:
            if has_minio_data(volume) and not os.path.lexists(volume / STORE_NAME):
                (second := self.home / f"second{next(self.numbers)}").mkdir()
                (volume / STORE_NAME).symlink_to(second)

    def command(self, line):
        code = self.run(*shlex.split(line))
        self.has_acknowledged |= "--acknowledge" in line
        assert code in ((0,) if "--acknowledge" in line else (0, 1)), self.said

    def finish(self):
        """Follow the messages until the server runs, and then find every object."""
        for _ in range(25):
            self.do("start")
            if self.is_up:
                break
            self.follow(self.said)
        assert self.is_up, self.said
        missing = self.keys - self.last_served - self.in_files("*/*")
        for first in filter(has_store, self.home.glob("*/drive0/.objstore.*")):
            if missing:
                with self.server(
                    *(first.parents[1] / one.name / first.name for one in self.volumes)
                ) as code:
                    missing -= set() if code else self.served()
        if missing and has_store(self.volumes[0]):
            self.move_out(STORE_NAME)
            with self.server(*self.volumes, OBJSTORE_IMPORT_MINIO="false"):
                missing -= self.served()
        assert not missing


KILL_BEFORE_SERVING = (
    "'API:' in open(os.environ['HOME'] + '/log').read() or os.kill(os.getpid(), 9)"
)
STEPS = {
    "start": 3, "minio": 3, "cleanup": 3, "killed_cleanup": 3, "raced_cleanup": 3, "follow_guide": 3,
    "older_release": 3, "late_file": 1, "killed_start": 1, "wrong_mount": 1,
}  # fmt: skip


@pytest.fixture(scope="module")
def prepared(tmp_path_factory):
    """Return volumes to copy, by the number of erasure-format drives and their stage."""
    root = tmp_path_factory.mktemp("prepared")

    def prepare(drives, stage):
        home = root / f"{stage}{drives}"
        if not home.exists():
            home.mkdir()
            operator = Operator(home, drives, None)
            if stage == "imported":
                operator.minio("first")
            with operator.server(
                *operator.volumes, OBJSTORE_IMPORT_MINIO=str(stage == "imported")
            ) as code:
                assert code is None, operator.said
        return home / "data"

    return prepare


@pytest.mark.parametrize("seed", SEEDS)
def test_no_sequence_loses_an_object_or_hides_its_absence(seed, prepared, tmp_path, request):
    rng = random.Random(seed)
    drives = rng.choices([0, 1, 4], [6, 3, 1])[0]
    operator = Operator(tmp_path, drives, rng)
    operator.prepared = lambda stage: prepared(drives, stage)
    steps = rng.choices([*STEPS], [*STEPS.values()], k=5)
    if rng.random() < 0.15:
        operator.minio("first")
        steps[:2] = rng.choice([("damage", "start"), ("killed_start",), ("link", "killed_start")])
    else:
        shutil.copytree(prepared(drives, "imported"), tmp_path / "data")
    try:
        for step in steps:
            operator.said = ""
            operator.do(step)
            if rng.random() < 0.8:
                operator.follow(operator.said)
        operator.finish()
    finally:
        request.node.add_report_section("call", "steps", f"{drives} drives: {operator.steps}")


def test_the_operator_understands_every_remedy():
    tables = state.START_REFUSALS, state.IMPORT_REFUSALS, state.CLEANUP_REFUSALS
    texts = [*ADVICE, *(step for table in tables for _, step in table.values())]
    assert ADVICE
    assert [text for text in texts if not remedies(text)] == []
    assert [
        text for text in texts if re.search(r"(?i)(remove|delete|empty) \.objstore", text)
    ] == []
