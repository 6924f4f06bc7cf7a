"""The Backups page: the recorded results, and the commands that it offers."""

from __future__ import annotations

import json
import shlex
import shutil
from contextlib import contextmanager

import pytest

from objstore.drive_management.last_backup import encode_time, write_last_backup
from objstore.model.reports.backup_result import BackupResult
from objstore.operating_system.clock import SystemClock
from objstore.storage.layout import LAST_BACKUP_NAME
from objstore.testing import S3Server
from objstore.testing.ports import free_port, give_back
from tests.console.conftest import root_cookies, sign_in, watched
from tests.console.controls import TEXTS, control, text
from tests.console.test_appearance import NARROWEST, faults
from tests.kit.machines.fork_server import run_program

DAY_MS = 86_400_000
MARKUP = "photos/<img src=x onerror=alert(1)>: no shard is readable"


@contextmanager
def console_on(directories):
    port = free_port()
    variables = {
        "OBJSTORE_CONSOLE_ADDRESS": f"127.0.0.1:{port}",
        "OBJSTORE_BACKUP_INTERVAL_S": "1d",
    }
    with S3Server(directories, environment=variables, syncs=False) as server:
        server.console_url = f"http://127.0.0.1:{port}/"
        yield server
    give_back(port)


@pytest.fixture
def store(tmp_path):
    """A store that expects daily backups. Its paths need quoting."""
    with console_on([tmp_path / "drive a", tmp_path / "it's & b"]) as server:
        yield server


@pytest.fixture
def page(browser, store):
    cookies = root_cookies(browser, store)
    with watched(browser, storage_state=cookies, permissions=["clipboard-read"]) as page:
        page.goto(f"{store.console_url}#/backups")
        yield page


def record(store, outcome, *, age_ms=0, **fields):
    finished = SystemClock().now() - age_ms
    result = BackupResult(outcome=outcome, finished=finished, **fields)
    write_last_backup(store.directories, result)
    return result


def fact(page, key):
    return page.locator("dl > div").filter(has_text=text(key)).last.locator("dd").inner_text()


def copied(page, key, **values):
    """Return the words of the command that a button copies."""
    name = text(key, **values).pattern.replace("\\", "")
    button = control(page, "backups.copy", name=name)
    shown = button.locator("xpath=../code").inner_text()
    button.click()
    page.wait_for_function("async (is) => (await navigator.clipboard.readText()) === is", arg=shown)
    return shlex.split(shown)


def test_the_page_follows_the_results(page, store):
    from axe_playwright_python.sync_playwright import Axe

    page.get_by_text(text("backup-state.overdue")).wait_for()
    control(page, "nav.overview").click()
    control(page, "backup-state.overdue").click()
    page.get_by_role("heading", name=text("backups.set-up")).wait_for()

    earlier = encode_time(SystemClock().now() - DAY_MS // 2)
    (store.directories[0] / LAST_BACKUP_NAME).write_bytes(earlier)
    page.reload()
    page.get_by_text(text("backups.no-details")).wait_for()
    page.get_by_text(text("backup-state.current")).wait_for()

    details = {"is_one_copy": True, "buckets": 7, "verified_percent": 10, "ran_command": True}
    excluded = tuple(f"cache-{number}" for number in range(102))
    record(store, "complete", age_ms=9000, folder="/b/1", excluded_buckets=excluded, **details)
    record(store, "incomplete", folder="/b/2", problems=(MARKUP,) * 13)
    control(page, "nav.overview").click()
    control(page, "overview.backup").wait_for()
    control(page, "backups.incomplete").click()
    page.get_by_text(MARKUP).first.wait_for()
    page.get_by_text(text("transfers.more", count=3)).wait_for()
    assert fact(page, "backups.folder") == "/b/1"
    assert fact(page, "backups.buckets") == "7"
    assert fact(page, "backups.excluded").endswith("cache-99 and 2 more")
    assert text("backups.form.one-copy").fullmatch(fact(page, "backups.form"))
    assert text("backups.verified.share", percent=10).fullmatch(fact(page, "backups.verified"))
    assert text("backups.then.ran").fullmatch(fact(page, "backups.then"))
    page.get_by_label("Bucket", exact=True).fill("cache-3")
    page.get_by_text(text("backups.restore.excluded")).wait_for()
    page.set_viewport_size({"width": NARROWEST, "height": 640})
    assert faults(Axe(), page) == []


def test_the_copied_commands_back_up_and_restore(page, store, tmp_path):
    def run(words, **variables):
        done = run_program(words[1:], {"XDG_STATE_HOME": str(tmp_path), **variables})
        assert done.returncode == 0, done.stdout + done.stderr

    def fill(key, value, shown):
        page.get_by_label(TEXTS[key], exact=True).fill(value)
        page.locator(".command", has_text=shown).first.wait_for()

    def keys(server):
        return [one["Key"] for one in server.client().list_objects_v2(Bucket="box")["Contents"]]

    s3 = store.client()
    for bucket in ("box", "cache"):
        s3.create_bucket(Bucket=bucket)
    for key in ("it's/1", "other"):
        s3.put_object(Bucket="box", Key=key, Body=bytes(300_000))
    fill("backups.to", str(tmp_path / "my backups"), "my backups")
    fill("backups.exclude", "cache", "--exclude-bucket")
    run(copied(page, "backups.set-up"))
    page.reload()
    page.get_by_text(text("backup-state.current")).wait_for()
    assert (fact(page, "backups.buckets"), fact(page, "backups.excluded")) == ("1", "cache")
    assert text("backups.form.one-copy").fullmatch(fact(page, "backups.form"))

    for key in keys(store):
        s3.delete_object(Bucket="box", Key=key)
    fill("bucket", "box", "--bucket box")
    fill("prefix", "it's/", "--prefix")
    fill("backups.scratch", str(tmp_path / "a part"), "a part")
    extract, serve, import_ = (copied(page, "backups.step", number=at) for at in (1, 2, 3))
    run(extract)
    assert serve[1:4] == ["serve", str(tmp_path / "a part"), "--address"]
    with S3Server(serve[2], syncs=False) as part:  # The ports of the page may be in use.
        import_[2] = import_[2].replace(f"http://{serve[4]}", part.endpoint_url)
        source = {"SOURCE_ACCESS_KEY": part.access_key, "SOURCE_SECRET_KEY": part.secret_key}
        destination = {
            "DESTINATION_ACCESS_KEY": store.access_key,
            "DESTINATION_SECRET_KEY": store.secret_key,
        }
        run(import_, **source, **destination)
    assert keys(store) == ["it's/1"]

    restore = copied(page, "backups.restore.store")
    store.stop()
    for directory in store.directories:
        shutil.rmtree(directory)
    run(restore)
    with S3Server(store.directories, syncs=False) as restored:
        assert keys(restored) == ["it's/1", "other"]


def test_a_monitoring_user_sees_no_object_keys(browser, store):
    record(store, "failed", problems=(MARKUP,))
    iam = store.client("iam")
    iam.create_user(UserName="ann")
    key = iam.create_access_key(UserName="ann")["AccessKey"]
    with watched(browser) as page:
        sign_in(page, store, key["AccessKeyId"], key["SecretAccessKey"])
        control(page, "nav.snapshots").wait_for()
        assert control(page, "nav.backups").count() == 0
        statement = {"Effect": "Allow", "Action": "objstore:GetCluster", "Resource": "*"}
        document = json.dumps({"Statement": statement})
        iam.put_user_policy(UserName="ann", PolicyName="p", PolicyDocument=document)
        page.reload()
        control(page, "nav.backups").click()
        page.get_by_role("heading", name=text("backups.failed")).wait_for()
        page.get_by_text("To see it, you need").wait_for()
        assert page.get_by_text(MARKUP).count() == 0


def test_the_commands_of_a_cluster_name_a_node(page, store):
    def as_cluster(route):
        response = route.fetch()
        node = {"directories": [], "peer_address": "n1:9002", "cluster_secret_file": "/etc/c key"}
        route.fulfill(response=response, json=response.json() | node)

    page.route("**/api/v1/backups", as_cluster)
    page.reload()
    page.get_by_text(text("backups.set-up.cluster")).wait_for()
    page.get_by_role("switch", name=text("backups.off-site")).click()
    page.get_by_text("&& restic backup").wait_for()
    words = copied(page, "backups.set-up")
    assert words[2:6] == ["--peer-address", "n1:9002", "--cluster-secret-file", "/etc/c key"]
    assert words[-2:] == [
        "--then",
        "ln -sfnr . ../latest && cd ../latest && restic backup --tag objstore --ignore-ctime .",
    ]
    assert copied(page, "backups.restore.store")[2:] == ["BACKUP", "--to", "/mnt/restored"]
    page.unroute_all(behavior="wait")
