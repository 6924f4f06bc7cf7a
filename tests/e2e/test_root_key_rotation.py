"""`root-key rotate` on real servers: the old keys end everywhere, and no drive, node, setting or backup brings them back."""

from __future__ import annotations

import json
import shutil
import signal
import socket
import tomllib
import urllib.error
from contextlib import suppress

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from tests.kit.machines import mixed_cluster
from tests.kit.machines.faulty_proxy import FaultyProxy
from tests.kit.machines.fork_server import fork_program
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import (
    CURRENT,
    ROOT_KEYS,
    MixedCluster,
    extract_release,
    http_get,
)
from tests.kit.waiting import wait_until
from tests.needs import require

FILE = "root-keys.toml"
EDITED = ("edited", "edited-secret-key")


@pytest.fixture
def generated_keys(monkeypatch):
    """Servers and commands get no root keys from the environment."""
    environment = mixed_cluster.node_environment

    def without_keys(code):
        return {k: v for k, v in environment(code).items() if not k.startswith("OBJSTORE_ROOT")}

    monkeypatch.setattr(mixed_cluster, "node_environment", without_keys)


def pair_in(directory):
    values = tomllib.loads((directory / FILE).read_text())
    return values["access_key"], values["secret_key"]


def edit(directory):
    (directory / FILE).write_text('access_key = "{}"\nsecret_key = "{}"\n'.format(*EDITED))


def accepts(store, keys, node=0):
    try:
        store.client(node, keys=keys, attempts=5).list_buckets()
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] not in {400, 403}:
            raise
        return False
    return True


def command(store, *words, node=0):
    """Run an admin command on a node, or on its directories if it is stopped."""
    options = [word for path in store.directories(node) for word in ("--data", str(path))]
    if node in store.processes:
        options += ["--url", store.url(node)]
    return store.run(CURRENT, *words, *options)


def rotate(store, *words):
    done = command(store, "root-key", "rotate", "--json", *words)
    assert done.returncode == 0, done.stdout + done.stderr
    result = json.loads(done.stdout)
    return result["access_key"], result.get("secret_key")


def files_with(secret, folder):
    files = (path for path in folder.rglob("*") if path.is_file())
    return [path for path in files if secret.encode() in path.read_bytes()]


def problems(store, keys, node=0):
    report = store.admin(node, "health", keys=keys)
    return [one["text"] for one in report["problems"] if one["name"].startswith("root")]


def test_rotation_ends_everything_that_depends_on_the_old_keys(tmp_path, generated_keys):
    with MixedCluster(tmp_path, nodes=1, tuned=TINY) as store:
        store.start_all(options=("--workers", "2"))
        (directory,) = store.directories(0)
        old = pair_in(directory)
        connected = store.client(0, keys=old, config=Config(signature_version="s3v4", proxies={}))
        connected.create_bucket(Bucket="box")
        connected.put_object(Bucket="box", Key="k", Body=b"kept")
        url = connected.generate_presigned_url("get_object", {"Bucket": "box", "Key": "k"})
        made = store.client(0, "sts", old).get_session_token()["Credentials"]
        session = made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]
        iam = store.client(0, "iam", old)
        iam.create_user(UserName="app")
        iam.attach_user_policy(
            UserName="app", PolicyArn="arn:aws:iam::aws:policy/AdministratorAccess"
        )
        made = iam.create_access_key(UserName="app")["AccessKey"]
        user = made["AccessKeyId"], made["SecretAccessKey"]
        assert (http_get(url), accepts(store, session)) == (b"kept", True)

        for keys, body, status in (
            (user, {}, "403"),
            (old, {"access_key": user[0], "secret_key": "long-enough"}, "400"),
            (old, {"access_key": "root", "secret_key": "short"}, "400"),
            (old, {"access_key": "root"}, "400"),
            (old, {"access_key": "root", "secret_key": old[1]}, "400"),
        ):
            with pytest.raises(urllib.error.HTTPError, match=status):
                store.admin(0, "root-keys/rotate", "POST", body, keys)
        with pytest.raises(urllib.error.HTTPError, match="403"):
            store.admin(0, "root-keys/rotate", "POST", {}, session)

        # Only the secret changes, so nothing ends merely because its access key is gone.
        new = old[0], 'a "new" secret'
        rotate(store, "--access-key", new[0], "--secret-key", new[1])

        for _ in range(4):  # New connections reach each process.
            accepted = [accepts(store, keys) for keys in (old, session, new, user)]
            assert accepted == [False, False, True, True]
        with pytest.raises(ClientError, match="SignatureDoesNotMatch"):
            connected.list_buckets()
        with pytest.raises(urllib.error.HTTPError, match="403"):
            http_get(url)
        assert store.client(0, keys=new).get_object(Bucket="box", Key="k")["Body"].read() == b"kept"
        assert (pair_in(directory), files_with(old[1], tmp_path)) == (new, [])
        store.admin(0, "policy-warnings", keys=new)  # It reads every item below `iam/`.
        assert command(store, "setup", "export").returncode == 0
        back = command(store, "root-key", "rotate", "--access-key", old[0], "--secret-key", old[1])
        assert (back.returncode, "have been revoked" in back.stderr) == (1, True)


class RotationProxy(FaultyProxy):
    """Passes a rotation on to the server, and holds its response back. `client` is then the command's connection."""

    client = None

    def _serve(self, client, *_):
        with suppress(OSError):
            if b"root-keys/rotate" not in client.recv(1024, socket.MSG_PEEK):
                return super()._serve(client)
            with socket.create_connection(("127.0.0.1", self._port)) as server:
                self.client = client
                self._forward(client, server, bytearray())
        return None


@pytest.mark.parametrize(
    ("response", "exit_code"),
    [
        (None, -9),
        (b"", 2),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{", 2),
        (b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n", 1),
    ],
    ids=["killed", "no-response", "half-a-response", "proxy-error"],
)
def test_an_interrupted_rotation_says_where_the_keys_are(
    tmp_path, generated_keys, response, exit_code
):
    with MixedCluster(tmp_path, nodes=1, tuned=TINY) as store:
        store.start_all()
        (directory,) = store.directories(0)
        old, log = pair_in(directory), tmp_path / "command.log"
        with RotationProxy(store.url(0), 0) as proxy:
            words = ["root-key", "rotate", "--data", directory, "--url", proxy.endpoint_url]
            process = fork_program(words, mixed_cluster.node_environment(CURRENT), log)
            wait_until(lambda: pair_in(directory) != old, log.read_text)
            if response is None:
                process.send_signal(signal.SIGKILL)
            else:
                proxy.client.sendall(response)
                with suppress(OSError):  # A complete response has ended the connection.
                    proxy.client.shutdown(socket.SHUT_RDWR)
            assert process.wait(60) == exit_code, log.read_text()
        assert FILE in log.read_text().splitlines()[-1]
        assert ("try the old keys" in log.read_text()) == (response is not None)
        store.kill(0)
        store.start_all()
        assert (accepts(store, old), accepts(store, pair_in(directory))) == (False, True)


def test_a_drive_that_missed_the_rotation_does_not_undo_it(tmp_path, generated_keys):
    with MixedCluster(tmp_path / "store", nodes=1, drives=3, tuned=TINY) as store:
        store.start_all()
        first, second, _ = directories = store.directories(0)
        old = pair_in(first)
        store.stop(0)
        first.rename(tmp_path / "offline")
        new = rotate(store)
        (tmp_path / "offline").rename(first)

        checked = store.run(CURRENT, "check", *map(str, directories))
        assert checked.returncode == 1
        assert f"{first / FILE} holds revoked root keys" in checked.stdout
        store.run(CURRENT, "backup", *map(str, directories), "--to", str(tmp_path / "backup"))
        assert files_with(new[1], tmp_path / "backup") != []
        assert files_with(old[1], tmp_path / "backup") == []

        (second / FILE).unlink()
        store.start_all()
        assert (accepts(store, old), accepts(store, new)) == (False, True)
        assert [pair_in(directory) for directory in directories] == [new] * 3

        edit(first)
        assert f"{first / FILE} differs" in command(store, "status").stdout
        store.restart(0)
        assert f"{first / FILE} differs" in store.log(0)
        assert (pair_in(first), accepts(store, EDITED)) == (EDITED, False)
        newer = rotate(store)
        assert (pair_in(first), problems(store, newer)) == (newer, [])


def test_files_that_differ_before_any_rotation_stop_the_start(tmp_path, generated_keys):
    with MixedCluster(tmp_path, nodes=1, drives=3, tuned=TINY) as store:
        store.start_all()
        first, *others = store.directories(0)
        old = pair_in(first)
        store.stop(0)
        edit(first)
        with pytest.raises(RuntimeError, match="the copies of the root keys differ"):
            store.start_all()
        store.kill(0)
        assert "root keys differ" in store.run(CURRENT, "check", *map(str, [first, *others])).stdout

        rotate(store, "--access-key", EDITED[0], "--secret-key", EDITED[1])
        shutil.rmtree(first)
        store.start_all()
        assert (accepts(store, old), accepts(store, EDITED)) == (False, True)


def test_revoked_keys_in_the_settings_are_ignored_and_reported(tmp_path, monkeypatch):
    with MixedCluster(tmp_path, nodes=1, tuned=TINY) as store:
        store.start_all()
        assert not (store.directories(0)[0] / FILE).exists()
        new = rotate(store)
        store.restart(0)
        assert (accepts(store, ROOT_KEYS), accepts(store, new)) == (False, True)
        assert "in the settings are revoked" in store.log(0)
        assert len(problems(store, new)) == 1

        monkeypatch.setattr(mixed_cluster, "ROOT_KEYS", EDITED)
        store.restart(0)
        assert (accepts(store, new), accepts(store, EDITED)) == (False, True)
        assert problems(store, EDITED) == []


@pytest.mark.system
def test_a_cluster_rotates_after_its_upgrade_and_with_a_node_offline(tmp_path, generated_keys):
    require("release")
    require("etcd")
    release = extract_release(tmp_path / "release", "776c96fe")
    with MixedCluster(tmp_path / "store") as store:
        for node in store.nodes:
            store.start(node, release if node == 2 else CURRENT)
        for node in store.nodes:
            store.wait_ready(node)
        old = pair_in(store.directories(0)[0])
        for node, text in ((0, "UpgradeIncomplete"), (2, "Upgrade it")):
            refused = command(store, "root-key", "rotate", node=node)
            assert (refused.returncode, text in refused.stderr) == (1, True), refused.stderr
        store.restart(2)

        edit(store.directories(1)[0])
        assert f"{FILE} differs" in store.cluster_command(0, "status").stdout
        store.kill(2)
        new = rotate(store)
        for node in (0, 1):
            assert (accepts(store, old, node), accepts(store, new, node)) == (False, True)
            assert pair_in(store.directories(node)[0]) == new

        store.start(2)
        store.wait_ready(2)
        assert (accepts(store, old, 2), accepts(store, new, 2)) == (False, True)
        assert (problems(store, new), files_with(old[1], store.folder)) == ([], [])
        backup = store.run(
            CURRENT,
            "backup",
            *store._peer_options(0),
            "--to",
            str(tmp_path / "backup"),
        )
        assert files_with(new[1], tmp_path / "backup") != [], backup.stderr
        assert files_with(old[1], tmp_path / "backup") == []
