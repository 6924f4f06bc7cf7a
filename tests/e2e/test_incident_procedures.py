"""The manual's procedures for a deleted bucket and for a leaked root key, run as printed against a standalone server."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import urllib.error
from contextlib import suppress
from pathlib import Path

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from tests.e2e.test_backup_damage import LARGE
from tests.e2e.test_root_key_rotation import accepts, generated_keys, pair_in
from tests.kit import manual
from tests.kit.machines import mixed_cluster
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, http_get
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until
from tests.needs import require

__all__ = ["generated_keys"]

pytestmark = pytest.mark.system

END = "end of the command:"
PHOTO = {"Bucket": "photos", "Key": "2026/cat.jpg"}
SECRET = "a-secret-of-the-test"


class Terminal:
    """One bash session, in which the examples' paths, addresses and keys are replaced by those in `real`."""

    def __init__(self, store, shell, real):
        self.store, self.shell, self.real = store, shell, real

    def run(self, command):
        """Return the exit code and the output of a command. The output has the examples' names."""
        command = replaced(command, self.real)
        self.shell.stdin.write(f"{{ {command}\n}} </dev/null 2>&1; echo {END} $?\n")
        self.shell.stdin.flush()
        printed = ""
        while END not in printed:
            line = self.shell.stdout.readline()
            assert line, f"the shell has ended after:\n{printed}"
            printed += line
        printed, _, code = printed.partition(END)
        return int(code), replaced(printed, {real: shown for shown, real in self.real.items()})

    def prepare(self, *commands):
        for command in commands:
            code, printed = self.run(f"objstore-node {command} --data /mnt/a")
            assert code == 0, printed

    def follow(self, page, heading, failing=()):
        """Run the commands of a section. Those that start with one of `failing` must fail, and the others must succeed."""
        blocks = manual.blocks(manual.sections(page)[heading], "console")
        assert blocks
        for step in (step for block in blocks for step in manual.steps(block)):
            if step.command.endswith("&"):
                self._start(step)
                continue
            code, printed = self.run(step.command)
            assert bool(code) == step.command.startswith(failing), (step.command, code, printed)
            step.verify(printed)

    def _start(self, step):
        """Start a server as a real process, because the command proxy passes on no signals."""
        log = self.store.folder / "second.log"
        log.touch()
        program = str(Path(sys.executable).with_name("objstore-node"))
        self.run(f"{step.command[:-1].replace('objstore-node', program)} >{log} 2>&1 &")
        wait_until(lambda: not step.missing_from(log.read_text()), log.read_text)


def replaced(text, replacements):
    pattern = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
    return re.sub(pattern, lambda found: replacements[found[0]], text)


@pytest.fixture
def terminal(tmp_path, generated_keys):
    with MixedCluster(tmp_path, nodes=1, drives=3) as store, reserved_ports(2) as port:
        store.start_all(options=("--audit-log", str(tmp_path / "audit.log")))
        address = store.url(0).removeprefix("http://")
        drives = [*map(str, store.directories(0))]
        settings = f'address = "{address}"\ndirs = {json.dumps(drives)}\n'
        (tmp_path / "objstore.toml").write_text(settings)
        (tmp_path / "scratch").mkdir()
        real = dict(zip(("/mnt/a", "/mnt/b", "/mnt/c"), drives, strict=True)) | {
            "/mnt/backup": str(tmp_path / "backup"),
            "/var/tmp": str(tmp_path / "scratch"),
            "/var/log/objstore/audit.log": str(tmp_path / "audit.log"),
            "127.0.0.1:9000": address,
            "127.0.0.1:9010": f"127.0.0.1:{port}",
            "127.0.0.1:9011": f"127.0.0.1:{port + 1}",
        }
        variables = mixed_cluster.node_environment(CURRENT) | {
            "PATH": f"{command_proxy().parent}{os.pathsep}{os.environ['PATH']}",
            "OBJSTORE_CONFIG": str(tmp_path / "objstore.toml"),
            "no_proxy": "127.0.0.1",
        }
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(
            ["bash", "-o", "pipefail"], cwd=tmp_path, env=variables, start_new_session=True, **pipes
        ) as shell:
            try:
                yield Terminal(store, shell, real)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)


def client(terminal, service="s3", keys=None, **more):
    """Return a client with the given keys, or with the current root keys."""
    store = terminal.store
    return store.client(0, service, keys or pair_in(store.directories(0)[0]), **more)


def add_gallery(terminal):
    """Create the bucket of the examples and its application's user. Return that user's keys."""
    keys = "AKIAEXAMPLEGALLERY1", SECRET
    terminal.prepare(
        "bucket add photos",
        f"user add gallery --bucket photos --access-key {keys[0]} --secret-key {keys[1]}",
    )
    return keys


def policy(action, **statement):
    statement |= {"Effect": "Allow", "Action": action}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def exported(terminal):
    """Return the store's buckets and identities, and the names of what a setup file cannot declare, such as roles."""
    store = terminal.store
    export = store.admin(0, "setup", keys=pair_in(store.directories(0)[0]))
    # The first extra key of root creates a record for root's account, which stays.
    return export["file"], [one for one in export["omitted"] if not one.endswith("account root")]


def test_a_deleted_bucket_returns_with_its_versions_settings_and_access(terminal):
    gallery, s3 = add_gallery(terminal), client(terminal)
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    public = policy("s3:GetObject", Principal="*", Resource="arn:aws:s3:::photos/public/*")
    s3.put_bucket_policy(Bucket="photos", Policy=public)
    rule = {"ID": "a", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 7}}
    s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    bodies = {
        s3.put_object(**PHOTO, Body=body, ServerSideEncryption="AES256")["VersionId"]: body
        for body in (b"small", LARGE * 3, LARGE * 4)
    }
    terminal.prepare("bucket quota photos --bytes 10GiB", "pitr window photos 7d")
    terminal.follow("backups.md", "Back up a standalone store")
    (backup,) = (terminal.store.folder / "backup").iterdir()
    terminal.real["2027-01-05T02-00-00Z"] = backup.name
    before = exported(terminal)

    for version in bodies:
        s3.delete_object(**PHOTO, VersionId=version)
    with pytest.raises(ClientError, match="BucketNotEmpty"):  # The window has the versions.
        s3.delete_bucket(Bucket="photos")
    terminal.prepare("pitr window photos off", "bucket remove photos")

    terminal.follow("backups.md", "Recover a deleted bucket")
    terminal.follow("backups.md", "If the bucket is gone", failing=("diff",))

    assert exported(terminal) == before
    application = client(terminal, keys=gallery)
    assert application.get_object(**PHOTO)["Body"].read() == LARGE * 4
    for version, body in bodies.items():
        assert application.get_object(**PHOTO, VersionId=version)["Body"].read() == body
    assert list((terminal.store.folder / "scratch").iterdir()) == []


def test_a_bucket_that_still_exists_is_refilled_from_its_window_or_a_snapshot(terminal):
    s3, body = client(terminal), LARGE * 8
    keys = [f"2026/{name}.jpg" for name in ("cat", "dog", "owl")]
    s3.create_bucket(Bucket="photos")
    terminal.prepare("pitr window photos 7d")
    for key in keys:
        s3.put_object(Bucket="photos", Key=key, Body=body)
    terminal.follow("snapshots.md", "Take a snapshot")

    for page, heading in (
        ("restore.md", "Return a bucket or prefix to an earlier time"),
        ("snapshots.md", "Restore"),
    ):
        s3.delete_object(**PHOTO)
        s3.put_object(Bucket="photos", Key="2026/dog.jpg", Body=b"overwritten")
        s3.put_object(Bucket="photos", Key="2026/new.jpg", Body=b"added")
        deleted = json.loads(terminal.run("objstore-node pitr list photos --json | head -n 1")[1])
        terminal.real["2027-01-09T16:01:10Z"] = deleted["at"]
        terminal.follow(page, heading)
        assert [one["Key"] for one in s3.list_objects_v2(Bucket="photos")["Contents"]] == keys
        for key in keys:
            assert s3.get_object(Bucket="photos", Key=key)["Body"].read() == body


def session_keys(response):
    made = response["Credentials"]
    return made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]


def intrude(terminal, root):
    """Leave behind everything that the examples show. Return the credentials that this has created."""
    store, iam = terminal.store, client(terminal, "iam")
    made = {
        shown: store.admin(0, "iam/CreateAccessKey", "POST", request, root)["AccessKey"]
        for shown, request in (
            ("AKIAEXAMPLEROOT2", {}),
            ("AKIAEXAMPLEGALLERY2", {"UserName": "gallery"}),
        )
    }
    keys = {shown: (key["AccessKeyId"], key["SecretAccessKey"]) for shown, key in made.items()}
    service = store.admin(0, "service-accounts", "POST", {}, root)
    keys["AKIAEXAMPLESERVICE"] = service["access_key"], service["secret_key"]
    for shown, command in (
        ("AKIAEXAMPLESUPPORT", "user add support --policy consoleAdmin"),
        ("AKIAEXAMPLEGUEST", "account add guest"),
    ):
        key = json.loads(
            terminal.run(f"objstore-node {command} --json --data /mnt/a 2>/dev/null")[1]
        )
        keys[shown] = key["access_key"], key["secret_key"]
    terminal.real |= {shown: pair[0] for shown, pair in keys.items()}

    trust = policy("sts:AssumeRole", Principal={"AWS": "*"})
    role = iam.create_role(RoleName="maintenance", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    administrator = "arn:aws:iam::aws:policy/AdministratorAccess"
    iam.attach_role_policy(RoleName="maintenance", PolicyArn=administrator)
    public = policy("s3:GetObject", Principal="*", Resource="arn:aws:s3:::photos/*")
    client(terminal).put_bucket_policy(Bucket="photos", Policy=public)
    terminal.real["https://hooks.example.net"] = "http://" + terminal.real["127.0.0.1:9010"]
    terminal.prepare("target add mirror webhook https://hooks.example.net/in")

    support = client(terminal, "sts", keys["AKIAEXAMPLESUPPORT"])
    return [
        *keys.values(),
        session_keys(support.assume_role(RoleArn=role, RoleSessionName="kept")),
    ]


def is_known(terminal, keys):
    """Return whether the server knows the keys, even if they may not list buckets."""
    try:
        client(terminal, "sts", keys).get_caller_identity()
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] not in {400, 403}:
            raise
        return False
    return True


def test_a_leaked_root_key_and_all_that_it_created_stop_working(terminal):
    require("curl")
    require("jq")
    store, gallery = terminal.store, add_gallery(terminal)
    leaked = pair_in(store.directories(0)[0])
    terminal.real |= {"OLD_ACCESS_KEY": leaked[0], "OLD_SECRET_KEY": leaked[1]}
    s3 = client(terminal, config=Config(signature_version="s3v4", proxies={}))
    s3.put_object(**PHOTO, Body=b"private")
    before = exported(terminal)
    presigned = s3.generate_presigned_url("get_object", PHOTO)
    session = session_keys(client(terminal, "sts").get_session_token())
    left_behind = intrude(terminal, leaked)
    assert (http_get(presigned), accepts(store, session)) == (b"private", True)
    wait_until(lambda: "objstore:ManageTargets" in (store.folder / "audit.log").read_text())

    terminal.follow("rotating-secrets.md", "Replace the keys", failing=("OBJSTORE_ROOT",))
    assert (accepts(store, leaked), accepts(store, session)) == (False, False)
    with pytest.raises(urllib.error.HTTPError, match="403"):
        http_get(presigned)
    assert all(is_known(terminal, keys) for keys in left_behind)

    terminal.follow("rotating-secrets.md", "Remove the intruder's access")
    assert [keys[0] for keys in left_behind if is_known(terminal, keys)] == []
    with pytest.raises(urllib.error.HTTPError, match="403"):
        http_get(f"{store.url(0)}/photos/2026/cat.jpg")
    terminal.follow("rotating-secrets.md", "Check the data, and finish")
    assert exported(terminal) == before
    assert client(terminal, keys=gallery).get_object(**PHOTO)["Body"].read() == b"private"
