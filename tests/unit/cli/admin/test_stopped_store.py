"""Admin commands on a stopped store start no background job, and change only what they name."""

from __future__ import annotations

import atexit
import base64
import hashlib
import json
import os
import shlex
from contextlib import closing, suppress
from dataclasses import replace
from tempfile import NamedTemporaryFile

import anyio
import apsw
import click
import pytest
from click.testing import CliRunner

from objstore.cli.admin import client as admin_client
from objstore.cli.main import cli
from objstore.config.settings import KmsSettings
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.server.node import open_node
from objstore.server.request_path import Mode
from tests.http.conftest import START_MS, Clock, Web, open_web, settings_for

pytestmark = pytest.mark.usefixtures("small_layout")

AT = "2025-06-15T15:06:41Z"
"""One second after `START_MS`."""
SETUP = NamedTemporaryFile(suffix=".toml", buffering=0)  # noqa: SIM115 - lasts as long as the process
"""A setup file that other users can read, unlike one in the checkout."""
SETUP.write(b"[buckets.box]\n[buckets.new]\n")
os.fchmod(SETUP.fileno(), 0o644)
atexit.register(SETUP.close)
READING = [
    *("job list", "drive list", "drive retire other --dry-run"),
    *("warehouse list", "warehouse show box"),
    "warehouse rollback box db.t --snapshot first --dry-run",
    *("access denied", "access rejected", "account list", "bucket list", "clock", "status"),
    *("access explain --user eve --action s3:GetObject box/due", "account quota press"),
    *("bucket policy box", "bucket quota box", "locate box due"),
    *("key list eve", "lifecycle preview box", "master-key list", "master-key status"),
    "pitr list kept",
    *("pitr status box", "pitr window box", f"pitr restore kept --at {AT} --dry-run"),
    *("policy list", "report status box", "scrub list", "scrub status", "search box"),
    *("share list", "target list", "target test hook", "user list", "watch kept", "watch box"),
    *("replication status kept", "replication verify kept", "tolerance", "tolerance 1 --dry-run"),
    *("snapshot list box", "snapshot diff box first", "snapshot credentials box first"),
    *("snapshot schedule list box", "snapshot restore box first --dry-run"),
    *("ldap list", "ldap test", "policy show readonly"),
    *("limit list", "top", "job throttle", "compression status --predict"),
    *("setup export", f"apply {SETUP.name} --dry-run"),
]
"""Every form of a command that must leave a store as it is."""
EXIT_CODES = {
    "status": 1,
    f"apply {SETUP.name}": 1,
    "ldap test": 1,
    "drive retire": 1,
    "warehouse show": 1,
    "warehouse rollback": 1,
    "access explain": 1,
    "target test": 1,
    "watch box": 1,
    "replication verify": 2,
}
CHANGING = {
    *("limit set", "limit remove", "compression set", "compression start", "compression cancel"),
    *("warehouse add", "warehouse remove"),
    *("account add", "account add-key", "account remove", "account remove-key", "bucket add"),
    *("bucket remove", "key add", "key remove", "master-key add", "master-key protect"),
    *("master-key rewrap", "master-key rotate", "pitr cancel", "policy add", "policy attach"),
    *("policy detach", "report start", "scrub cancel", "scrub pause", "scrub resume"),
    *("scrub start", "share add", "share remove", "target add", "target remove", "target skip"),
    *("user add", "user remove", "job resume", "scrub dismiss", "replication resync"),
    *("ldap attach", "ldap detach", "policy remove", "root-key rotate"),
    *("snapshot add", "snapshot remove", "snapshot schedule set", "snapshot schedule remove"),
}
"""Commands that have no reading form."""
LIFECYCLE = (
    "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration>"
    "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>"
    "</Rule></LifecycleConfiguration>"
)
NOTIFICATION = (
    "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:us-east-1:000000000000:hook</Queue>"
    "<Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>"
)
LOGGING = (
    "<BucketLoggingStatus><LoggingEnabled><TargetBucket>kept</TargetBucket><TargetPrefix>log/</TargetPrefix>"
    "</LoggingEnabled></BucketLoggingStatus>"
)
VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
INVENTORY = (
    "<InventoryConfiguration><Id>{}</Id><IsEnabled>true</IsEnabled><Destination><S3BucketDestination>"
    "<Bucket>arn:aws:s3:::kept</Bucket><Format>CSV</Format></S3BucketDestination></Destination>"
    "<Schedule><Frequency>Daily</Frequency></Schedule><IncludedObjectVersions>Current</IncludedObjectVersions>"
    "</InventoryConfiguration>"
)
BOOKKEEPING = ("partitions", "results", "replicas", "replica_log")
"""Tables that an election changes."""


def admin_commands(command=cli, words=()):
    """Yield the name and the options of each command that can open a stopped store."""
    if command.hidden:
        return
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from admin_commands(command.get_command(context, name), (*words, name))
    elif {"data", "url"} <= (options := {one.name for one in command.params}):
        yield " ".join(words), options


def content(directories):
    """Return the rows and shard files of a store, without the records of its drives and starts."""
    found = set()
    for directory in directories:
        found |= {str(path) for path in directory.glob("shards/*/*")}
        for path in directory.glob("*.sqlite"):
            with closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY)) as database:
                if path.name == "control.sqlite":
                    rows = database.execute("SELECT key, value FROM items")
                    found |= {
                        row
                        for row in rows
                        if not row[0].startswith(("control/", "runs", "metadata/leaders"))
                    }
                    continue
                names = database.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")
                for table in {name for (name,) in names} - set(BOOKKEEPING):
                    found |= {(table, *row) for row in database.execute(f"SELECT * FROM {table}")}
    return found


def files(directories):
    """Return the identity, owner, mode and modification time of everything in the directories."""
    paths = [path for directory in directories for path in (directory, *directory.rglob("*"))]
    found = {}
    for path in paths:
        with suppress(FileNotFoundError):  # A running server has removed it.
            found[str(path)] = path.stat()
    return {name: (s.st_ino, s.st_uid, s.st_mode, s.st_mtime_ns) for name, s in found.items()}


async def send(web, method, path, query=(), body=b""):
    body = json.dumps(body) if isinstance(body, dict) else body
    body = body.encode() if isinstance(body, str) else body
    digest = base64.b64encode(hashlib.md5(body).digest()).decode()
    response = await web.ask(method, path, query, (("content-md5", digest),), body)
    assert response.status < 300, response.body


async def fill(directories, closed_address, catalog_dirs=()):
    """Create a store at a time long past, so that every job has work at the present."""
    async with open_web(*directories, buckets=("box", "kept"), catalog_dirs=catalog_dirs) as web:
        target = {"name": "hook", "kind": "webhook", "url": f"http://{closed_address}/"}
        await send(web, "POST", "/_/api/v1/targets", body=target)
        await send(web, "POST", "/_/api/v1/iam/CreateUser", body={"UserName": "eve"})
        await send(web, "PUT", "/_/api/v1/restore-window", body={"bucket": "box", "seconds": 60})
        feed = {"retention_seconds": 60}
        await send(web, "PUT", "/_/api/v1/buckets/kept/change-feed", body=feed)
        await send(web, "PUT", "/kept", (("versioning", ""),), VERSIONING)
        await send(web, "PUT", "/box", (("lifecycle", ""),), LIFECYCLE)
        headers = (("x-amz-skip-destination-validation", "true"),)
        query = (("notification", ""),)
        assert (await web.ask("PUT", "/box", query, headers, NOTIFICATION.encode())).status == 200
        for name in ("first", "second"):
            query = (("id", name), ("inventory", ""))
            await send(web, "PUT", "/box", query, INVENTORY.format(name))
        await send(web, "POST", "/box/upload", (("uploads", ""),))
        for at in (START_MS, START_MS + 2000):
            web.clock.at = at
            await send(web, "PUT", "/box/due", body=os.urandom(200_000))
            await send(web, "PUT", "/kept/key", body=os.urandom(10))
        await send(web, "POST", "/_/api/v1/buckets/box/snapshots", body={"name": "first"})
        hourly = {"every_seconds": 3600, "keep": 1}
        await send(web, "PUT", "/_/api/v1/buckets/box/snapshot-schedules/hourly", body=hourly)
        statement = {"Effect": "Allow", "Principal": {"Service": "s3.amazonaws.com"}}
        statement |= {"Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}
        await send(web, "PUT", "/box", (("policy", ""),), {"Statement": [statement]})
        await send(web, "PUT", "/box", (("logging", ""),), LOGGING)
    settings = settings_for(*directories, catalog_dirs=catalog_dirs)
    async with open_node(settings, clock=web.clock, mode=Mode.OFFLINE_WRITE):
        with anyio.fail_after(60):
            while has_lagging_replica([*directories, *catalog_dirs]):  # noqa: ASYNC110 - there is no event for it
                await anyio.sleep(0.05)


def has_lagging_replica(directories):
    positions = set()
    for directory in directories:
        path = str(directory / CATALOG_FILE_NAME)
        with closing(apsw.Connection(path, flags=apsw.SQLITE_OPEN_READONLY)) as database:
            positions |= set(database.execute("SELECT * FROM partitions"))
    return len(positions) > len({row[0] for row in positions})


@pytest.fixture
def offline(monkeypatch, closed_address):
    monkeypatch.setenv("OBJSTORE_ADDRESS", closed_address)
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", "root-key")
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", "root-secret-0123456789")
    monkeypatch.setattr(admin_client, "configure_logs", lambda _settings: None)

    def run(line, directories):
        words = [*shlex.split(line), *(f"--data={directory}" for directory in directories)]
        return CliRunner().invoke(cli, words, standalone_mode=False, catch_exceptions=False)

    return run


def test_every_admin_command_is_classified() -> None:
    for name, options in admin_commands():
        lines = [line for line in READING if f"{line} ".startswith(f"{name} ")]
        assert bool(lines) != (name in CHANGING), f"add `{name}` to READING or CHANGING"
        assert "dry_run" not in options or any("--dry-run" in line for line in lines), name


@pytest.mark.parametrize(
    "count", [1, pytest.param(4, marks=[pytest.mark.system, pytest.mark.extended])]
)
def test_reading_commands_change_nothing(
    offline, tmp_path, closed_address, monkeypatch, count
) -> None:
    directories = [tmp_path / f"d{number}" for number in range(count)]
    anyio.run(fill, directories, closed_address)
    monkeypatch.setenv("OBJSTORE_BUCKETS", "initial")
    assert offline("account add press", directories).return_value == 0
    before = files(directories)
    for line in READING:
        result = offline(line, directories)
        assert result.return_value == EXIT_CODES.get(" ".join(line.split()[:2]), 0), result.output
        assert files(directories) == before, line
    assert "due" in offline("lifecycle preview box", directories).stdout.split()
    assert "initial" not in offline("bucket list", directories).stdout


@pytest.mark.system
@pytest.mark.parametrize("count", [1, pytest.param(2, marks=pytest.mark.extended)])
def test_commands_find_the_catalog_drive(offline, tmp_path, closed_address, count) -> None:
    data, ssd = [tmp_path / f"d{number}" for number in range(count)], tmp_path / "ssd"
    anyio.run(fill, data, closed_address, (ssd,))
    assert offline("account add press", data).return_value == 0
    before = files([*data, ssd])
    for line in READING:
        result = offline(line, data)
        assert result.return_value == EXIT_CODES.get(" ".join(line.split()[:2]), 0), result.output
        assert files([*data, ssd]) == before, line
    assert f"{ssd} is a catalog drive" in offline("bucket list", [ssd]).stderr
    assert "complete" in offline("scrub start --wait", data).stdout
    assert "The rewrap job has ended" in offline("master-key rotate", data).stdout
    assert "1 restored" in offline(f"pitr restore kept --at {AT} --no-wait", data).stdout
    assert offline("root-key rotate --yes", data).return_value == 0
    assert len({(path / "root-keys.toml").read_text() for path in (*data, ssd)}) == 1


def test_a_command_runs_only_the_task_that_it_names(offline, tmp_path, closed_address) -> None:
    data = [tmp_path / "d"]
    anyio.run(fill, data, closed_address)
    assert "server is stopped" in offline("scrub start", data).stderr
    assert "ServerStopped" in offline("scrub status --wait", data).stderr
    assert "complete" in offline("scrub start --wait", data).stdout
    assert "The rewrap job has ended" in offline("master-key rotate", data).stdout
    assert "1 restored" in offline(f"pitr restore kept --at {AT} --no-wait", data).stdout
    second = json.loads(offline("reports status box --json", data).stdout)["inventories"][1]
    assert "Last report: 1 row" in offline("reports run box first --wait", data).stdout
    assert json.loads(offline("reports status box --json", data).stdout)["inventories"][1] == second
    assert "due" in offline("search box", data).stdout


def test_snapshot_commands(offline, tmp_path) -> None:
    data = [tmp_path / "d"]

    async def write(*keys):
        async with open_web(*data) as web:
            for key in keys:
                await send(web, "PUT", f"/box/{key}", body=os.urandom(10))

    def run(line):
        result = offline(f"snapshot {line}", data)
        assert result.return_value == 0, result.output
        return result.stdout

    anyio.run(write, "a", "b")
    assert "(one +@=) with 2 objects" in run("create box 'one +@='")
    anyio.run(write, "a", "c%1B[2J")
    second = json.loads(run("create box --json"))["id"]
    assert run("diff box 'one +@='") == "changed  a\nadded    c\\x1b[2J\n"
    assert json.loads(run(f"diff box {second} 'one +@=' --prefix c --json"))["change"] == "deleted"
    assert "2 snapshots, 10 B retained" in run("list box")
    assert "keeps what was replaced" in run("restore box 'one +@='")
    assert run("diff box 'one +@='") == ""
    for option in ("--json", "--format json"):
        assert json.loads(run(f"credentials box {second} {option}"))["snapshot_id"] == second
    assert json.loads(run(f"credentials box {second} --format credential-process"))["Version"] == 1
    run(f"delete box {second}")
    result = offline(f"snapshot delete box {second}", data)
    assert (result.return_value, result.stderr[:14]) == (1, "NoSuchSnapshot")
    assert "often: every 90m, keep 3, next" in run("schedule set box often --every 90m --keep 3")
    run("schedule remove box often")
    assert run("schedule list box") == "The bucket has no schedules.\n"


def test_a_command_does_not_reset_the_store_key(offline, tmp_path, closed_address) -> None:
    data = [tmp_path / "d"]
    anyio.run(fill, data, closed_address)
    assert offline("key add eve", data).return_value == 0
    (data[0] / "store-key").rename(data[0] / "store-key.reset")
    before = content(data)
    for line in ("bucket list", "bucket add new"):
        assert "only the server carries out" in offline(line, data).stderr
    assert content(data) == before
    assert [path.name for path in data[0].glob("store-key*")] == ["store-key.reset"]


def test_a_command_does_not_add_a_directory(offline, tmp_path, closed_address) -> None:
    anyio.run(fill, [tmp_path / "d"], closed_address)
    result = offline("status", [tmp_path / "d", tmp_path / "typo"])
    assert result.return_value != 0
    assert "typo: not part of the store" in result.stderr
    assert not list(tmp_path.glob("typo/*"))


@pytest.mark.system
def test_an_omitted_directory_stays_in_the_rings(offline, tmp_path, closed_address) -> None:
    directories = [tmp_path / f"d{number}" for number in range(4)]
    anyio.run(fill, directories, closed_address)

    def rings():
        return {row for row in content(directories) if row[0].startswith("rings/")}

    before = rings()
    assert offline("bucket add new", directories[:3]).return_value == 0
    assert rings() == before != set()


def test_a_command_uses_the_settings_of_the_server(offline, tmp_path, monkeypatch) -> None:
    data, secret = [tmp_path / "d"], tmp_path / "secret"
    secret.write_text(os.urandom(32).hex())
    kms = KmsSettings(kms_secret_key_file=secret, kms_default_key="main")
    settings = settings_for(*data, kms=kms)

    async def serve():
        changed = replace(settings, s3=replace(settings.s3, region="eu-west-1"))
        async with open_node(changed, clock=Clock()) as node:
            web = Web(node, Clock(), "root-key", "root-secret-0123456789")
            return json.loads((await web.ask("GET", "/_/api/v1/master-keys")).body)

    anyio.run(serve)
    before = content(data)
    for line in ("master-key add invoices", "master-key rotate"):
        assert "kms_secret_key_file, which this command lacks" in offline(line, data).stderr
    assert content(data) == before
    monkeypatch.setenv("OBJSTORE_KMS_SECRET_KEY_FILE", str(secret))
    assert ":eu-west-1:" in offline("master-key add invoices", data).stdout
    assert "main is now" in offline("master-key rotate", data).stdout
    assert anyio.run(serve)["is_beside_data"] is False


def test_data_is_not_mistaken_for_a_server_with_the_same_keys(
    offline, tmp_path, closed_address, http_server, monkeypatch
) -> None:
    anyio.run(fill, [tmp_path / "d"], closed_address)
    monkeypatch.setenv("OBJSTORE_ADDRESS", http_server.endpoint_url.removeprefix("http://"))
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", http_server.access_key)
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", http_server.secret_key)
    assert "kept" in offline("bucket list", [tmp_path / "d"]).stdout
