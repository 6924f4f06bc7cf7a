"""Settings, names and space in an in-place import, on constructed volumes."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from base64 import b64decode
from pathlib import Path

import pytest
from awscrt.checksums import crc32c

from objstore.config.volumes import STORE_NAME
from objstore.outbound.errors import OutboundError
from objstore.testing.ports import free_port
from tests.kit.clients.minio_admin import deny, policy
from tests.kit.machines.takeover_volumes import Site, format_plain, put_plain
from tests.kit.minio_files import ConstructedSet, flip, write_file
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.unit.importer.minio.test_codecs import SECRETS, VECTORS
from tests.unit.importer.minio.test_system_files import SECRET, USER, account

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore:The HMAC key")]
MIB = 1 << 20


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


@pytest.fixture
def volume(tmp_path):
    format_plain(tmp_path / "data")
    put_plain(tmp_path / "data", "box/key", b"content")
    return tmp_path / "data"


def store_settings(volume, **subsystems):
    config = {
        name: {"_": [{"key": key, "value": value} for key, value in values.items()]}
        for name, values in subsystems.items()
    }
    write_file(volume / ".minio.sys/config/config.json", config)


def test_settings_are_carried_over_or_decided_or_listed(site, volume):
    store_settings(
        volume,
        api={"root_access": "off", "cors_allow_origin": "https://app.example"},
        audit_webhook={"enable": "on", "endpoint": "http://127.0.0.1/hidden"},
        notify_webhook={"enable": "on", "endpoint": f"http://127.0.0.1:{free_port()}/"},
        notify_mysql={"enable": "on", "dsn_string": "hidden"},
    )
    rule = "<QueueConfiguration><Id>a</Id><Event>s3:{}:*</Event><Queue>arn:minio:sqs::_:{}</Queue></QueueConfiguration>"
    rules = [("ObjectCreated", "webhook"), ("ObjectRemoved", "webhook"), ("ObjectCreated", "mysql")]
    text = f"<NotificationConfiguration>{''.join(rule.format(*one) for one in rules)}</NotificationConfiguration>"
    write_file(volume / ".minio.sys/buckets/box/notification.xml", text.encode())
    write_file(volume / ".minio.sys/buckets/box/quota.json", {"quota": 5, "quotatype": "hard"})

    assert site.run("review-minio", volume, "--json") == 2
    predicted = json.loads(site.said)["findings"]
    assert (len(predicted), "hidden" in site.said) == (4, False)
    with site.server(volume, OBJSTORE_IMPORT_MINIO_ACCEPT_FAILURES="true") as code:
        assert (code, (volume / STORE_NAME).exists()) == (2, False)
    site.environment |= dict(re.findall(r"(MINIO_\w+)=(on|off)", site.said))

    # The quota of the first attempt must not reject the object that the second one adds.
    (volume / "box/late").symlink_to("key")
    with site.server(volume) as code:
        assert code == 2
    (volume / "box/late").unlink()
    put_plain(volume, "box/late", b"content")
    with site.server(volume) as code:
        assert code is None, site.said
        assert site.run("status", "--url", site.url) == 1
        assert all(text in site.said for text in predicted)
        assert b"mysql" not in site.request("GET", "_/health/ready").body
        assert site.run("cleanup-minio", volume) == 0
        assert all(text in site.said for text in predicted)
        assert site.run("review-minio", volume) == 1
        assert site.run("review-minio", volume, "--acknowledge") == 0
        assert site.run("status", "--url", site.url) == 0, site.said

    with site.server(volume):
        assert "DIFFERENT" not in site.said
        assert "arn:minio:sqs::_:webhook" in site.said
        assert site.request("GET", "box", query={"notification": ""}).body.count(b"<Queue>") == 2
        for origin, is_allowed in (("https://app.example", True), ("https://other.example", False)):
            headers = site.request("GET", "box/late", headers={"origin": origin}).headers
            assert ("access-control-allow-origin" in headers) == is_allowed
        with pytest.raises(OutboundError, match="(?i)quota"):
            site.request("PUT", "box/more", body=b"more")


@pytest.mark.parametrize("way", ["in place", "accepted", "command"])
def test_lifecycle_rules_do_not_hide_a_version_that_failed_at_first(way, site, tmp_path):
    drives, content = ConstructedSet(tmp_path / "minio", 1, 0), os.urandom(5000)
    rule = "<Status>Enabled</Status><Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>"
    rule += "<Expiration><Days>1</Days></Expiration>"
    for name, text in {
        "lifecycle": f"<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>",
        "versioning": "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    }.items():
        drives.put(f".minio.sys/buckets/box/{name}.xml", text.encode())
    for key in ("key", "overdue"):
        drives.put(f"box/{key}", b"draft", version=1, user={"X-Amz-Tagging": "a=b"})
    drives.put("box/key", content, version=2)
    flip(shard := drives.part_file(0, "box/key"), 100)

    def has_expired():
        return b"overdue" not in site.request("GET", "box").body

    if way == "accepted":
        with site.server(*drives.drives, OBJSTORE_IMPORT_MINIO_ACCEPT_FAILURES="true"):
            wait_until(has_expired, "the rule")
        return
    if way == "in place":
        with site.server(*drives.drives) as code:
            assert code == 2
        flip(shard, 100)
    volume = drives.drives[0] if way == "in place" else tmp_path / "new"
    with site.server(volume, OBJSTORE_IMPORT_MINIO=str(way == "in place")):
        if way == "command":
            words = "import", *drives.drives, "--to", site.url
            keys = {
                "DESTINATION_ACCESS_KEY": site.environment["MINIO_ROOT_USER"],
                "DESTINATION_SECRET_KEY": site.environment["MINIO_ROOT_PASSWORD"],
            }
            assert (site.run(*words, **keys), "--force-configuration" in site.said) == (1, True), (
                site.said
            )
            flip(shard, 100)
            assert site.run(*words, **keys) == 0
        wait_until(has_expired, "the rule")
        assert site.request("GET", "box/key").body == content


def test_a_restored_store_keeps_the_stored_settings(site, volume, tmp_path):
    store_settings(volume, api={"cors_allow_origin": "https://app.example"})
    write_file(volume / ".minio.sys/config/iam/users/a b/identity.json", USER)
    with site.server(volume, OBJSTORE_IMPORT_MINIO_ACCEPT_FAILURES="true"):
        assert site.run("backup", volume, "--to", tmp_path / "backups") == 0
        (volume / STORE_NAME / "objstore-minio-settings.json").write_text("{")
        assert site.run("backup", volume, "--to", tmp_path / "incomplete") == 1
    assert site.run("restore", *tmp_path.glob("backups/*Z"), "--to", tmp_path / "new") == 0
    assert f"objstore-node server {tmp_path / 'new'}\n" in site.said
    assert {
        path.stat().st_mode & 0o777 for path in tmp_path.rglob("objstore-minio-settings.json")
    } == {0o600}
    with site.server(tmp_path / "new"):
        assert ("INCOMPLETE" in site.said, "report.jsonl" in site.said) == (True, False)
        assert site.run("review-minio", tmp_path / "new", "--acknowledge") == 0
        site.run("status", "--url", site.url)
        assert "failure" not in site.said
        for origin, is_allowed in (("https://app.example", True), ("https://other.example", False)):
            headers = site.request("GET", "box/key", headers={"origin": origin}).headers
            assert ("access-control-allow-origin" in headers) == is_allowed
    for path in tmp_path.glob("new/objstore-minio-*"):
        path.unlink()
    with site.server(tmp_path / "new") as code:
        assert (code, "INCOMPLETE" in site.said) == (None, False)


def test_a_rejected_policy_denies_everything_until_it_is_imported(site, volume):
    def write_policy(name, **more):
        document = policy(deny("s3:PutObject", Resource="arn:aws:s3:::*", **more))
        write_file(volume / f".minio.sys/config/iam/policies/{name}/policy.json", document)

    for name in ("rejected", "corrected"):
        write_policy(name, Condition={"Unknown": {"aws:username": "ann"}})
    with site.server(volume) as code:
        assert code == 2
    write_policy("corrected")
    with site.server(volume, OBJSTORE_IMPORT_MINIO_ACCEPT_FAILURES="true"):
        found = json.loads(site.request("GET", "minio/admin/v3/list-canned-policies").body)
        assert "Deny" in str(found["rejected"])
        assert ["s3:PutObject" in str(found[one]) for one in ("rejected", "corrected")] == [
            False,
            True,
        ]


def test_the_dry_run_names_a_change_of_encryption(site, volume):
    vector = next(one for one in VECTORS["objects"] if one["key"] == "ctx/one")
    metadata = vector["system"] | {"etag": vector["stored_etag"]}
    put_plain(volume, "box/ctx/one", b64decode(vector["stored"]), **metadata)
    assert site.run("review-minio", volume, MINIO_KMS_SECRET_KEY=SECRETS.kms_key) == 1
    assert "box: its SSE-KMS objects" in site.said


def test_what_minio_permitted_is_imported(site, volume):
    put_plain(volume, "Photos/a", b"a", **{"X-Amz-Tagging": "note=a%2C%28b%29&aws%3Aid=1"})
    put_plain(volume, "my_data/b.ts", b"b")
    crc = crc32c(b"log")
    masked = ((crc >> 15 | crc << 17) + 0xA282EAD8) % 2**32
    stream = b"\xff\6\0\0S2sTwO\1\7\0\0%blog" % masked.to_bytes(4, "little")
    internal = {
        "X-Minio-Internal-compression": "klauspost/compress/s2",
        "X-Minio-Internal-actual-size": "3",
    }
    put_plain(volume, "box/etag-of-stored-bytes", stream, **internal)
    write_file(volume / ".minio.sys/buckets/my_data/b.ts/fs.json", b"")
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b,c</Value></Tag></TagSet></Tagging>"
    write_file(volume / ".minio.sys/buckets/Photos/tagging.xml", tags)
    public = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::Photos/*",
    }
    write_file(volume / ".minio.sys/buckets/Photos/policy.json", policy(public))
    for path, record in {
        "users/ann/identity": USER,
        "users/has left/identity": {"secretKey": SECRET, "status": "off"},
        "users/bob/identity": {"secretKey": SECRET, "status": "off"},
        "users/member/identity": USER,
        "groups/suspended/members": {"members": ["member"], "status": "disabled"},
        "policydb/users/member": {"policy": "readwrite"},
        "service-accounts/tablet/identity": account("member"),
        "service-accounts/laptop/identity": account("bob"),
        "service-accounts/phone/identity": account("has left"),
        "service-accounts/orphan/identity": account("former-root"),
        "policies/team:a/policy": policy(deny("s3:PutObject", Resource="arn:aws:s3:::*")),
        "groups/Data Team/members": {"members": ["ann"]},
        "policydb/groups/Data Team": {"policy": "readwrite,team:a"},
    }.items():
        write_file(volume / f".minio.sys/config/iam/{path}.json", record)
    with site.server(volume) as code:
        assert code is None, site.said
        assert (
            site.request("GET", "my_data/b.ts", ("ann", SECRET)).headers["content-type"]
            == "video/mp2t"
        )
        assert site.request("GET", "box/etag-of-stored-bytes").body == b"log"
        assert site.request("GET", "Photos/a", ("", "")).body == b"a"
        site.request("PUT", "my_data/copy", headers={"x-amz-copy-source": "Photos/a"})
        assert b">a,(b)<" in site.request("GET", "my_data/copy", query={"tagging": ""}).body
        for name in ("ann", "laptop", "phone", "orphan", "member", "tablet"):
            with pytest.raises(OutboundError, match="403"):
                site.request("PUT", "box/new", (name, SECRET))
        with pytest.raises(OutboundError, match="InvalidBucketName"):
            site.request(
                "PUT", "Other", ("ann", SECRET), headers={"x-amz-merge-legacy-name": "true"}
            )
        assert site.run("cleanup-minio", volume) == 0


def test_the_status_shows_late_changes_and_a_failed_user_permits_the_cleanup(site, volume):
    write_file(volume / ".minio.sys/config/iam/users/a b/identity.json", USER)
    os.link(volume / "box/key", volume / "box/linked")
    put_plain(volume, "box/edited", b"before")
    os.link(volume / "box/edited", volume / "outside")
    with site.server(volume, OBJSTORE_IMPORT_MINIO_ACCEPT_FAILURES="true"):
        assert site.run("review-minio", volume, "--acknowledge") == 0
        write_file(volume / "new/file", b"late")
        wait_until(lambda: site.run("status", "--url", site.url), "the finding", every_s=0.5)
        assert "new/file" in site.said
    shutil.rmtree(volume / "new")
    store_settings(volume, api={"root_access": "off"})
    assert (site.run("review-minio", volume), "root keys" in site.said) == (1, True)

    def edit(content):
        before = (volume / "box/edited").stat()
        (volume / "box/edited").write_bytes(content)
        os.utime(volume / "box/edited", ns=(before.st_atime_ns, before.st_mtime_ns))

    edit(b"after!")
    assert site.run("cleanup-minio", volume) == 2
    edit(b"before")
    kill = "sys.addaudithook(lambda e, a: e == 'os.remove' and '/box/' in str(a) and os.kill(os.getpid(), 9))"
    assert site.run("cleanup-minio", volume, **site.hook(["os.rename"], 1, kill)) < 0
    edit(b"after!")
    subprocess.run(["chmod", "-R", "g+w", volume / "box"], check=True)
    assert site.run("cleanup-minio", volume) == 0
    assert [path.name for path in (volume / "box").iterdir()] == ["edited"]


@pytest.fixture
def small_volume(tmp_path):
    require("drives")
    (volume := tmp_path / "small").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=128m", "tmpfs", volume], check=True)
    format_plain(volume)
    yield volume
    subprocess.run(["umount", "--lazy", volume], check=True)


def test_a_cleanup_does_not_begin_if_a_bucket_is_read_only(site, small_volume):
    put_plain(small_volume, "box/key", b"content")
    box = small_volume / "box"
    subprocess.run(["mount", "--bind", "-o", "ro", box, box], check=True)
    with site.server(small_volume):
        for option in ("--dry-run", "--yes"):
            assert site.run("cleanup-minio", small_volume, option) == 2
            assert (small_volume / ".minio.sys").exists()
        subprocess.run(["umount", box], check=True)
        assert (site.run("cleanup-minio", small_volume), box.exists()) == (0, False)


@pytest.mark.parametrize("way", ["mount", "link", "compression"])
def test_the_refusal_of_a_full_volume_leads_to_an_import(way, site, small_volume, tmp_path):
    volume, second, content = small_volume, tmp_path / "second", b"line\n" * (14 * MIB)
    put_plain(volume, "box/log", content)
    second.mkdir()
    with site.server(volume) as code:
        assert code == 2
    place = Path(re.search(r"second, empty volume at (\S+),", site.said)[1])
    if way == "mount":
        place.mkdir()
        subprocess.run(["mount", "--bind", second, place], check=True)
    elif way == "link":
        place.symlink_to(second)
    else:
        site.environment |= dict(re.findall(r"(OBJSTORE_\w+)=(on)", site.said))
    with site.server(volume) as code:
        assert code is None, site.said
        assert site.run("cleanup-minio", volume) == 0
    if way != "compression":
        subprocess.run(["umount" if way == "mount" else "rm", place], check=True)
        with site.server(volume) as code:
            assert code == 2
        subprocess.run(["cp", "-a", f"{second}/.", place], check=True)
    with site.server(volume):
        assert site.request("GET", "box/log", headers={"range": "bytes=-10"}).body == content[-10:]
    assert site.run("check", volume) == 0


@pytest.mark.parametrize("command", ["server", "serve"])
def test_the_advised_option_imports_an_edited_file(site, volume, command):
    (volume / "box/key").write_bytes(b"an edit")
    start = [command, volume, "--address", f"127.0.0.1:{free_port()}", "--console-address="]
    assert site.run(*start) == 2
    (option,) = set(re.findall(r"--[a-z-]+", site.said))
    with site.server(volume, option, command=command) as code:
        assert code is None, site.said
        assert site.request("GET", "box/key").body == b"an edit"


def test_server_takes_the_option_of_serve_that_its_message_advises(site, tmp_path):
    """Both commands share their messages, which name the options of `serve`."""
    del site.environment["OBJSTORE_IMPORT_MINIO"]
    site.environment["OBJSTORE_BUCKET_DIRECTORIES"] = "false"
    (tmp_path / "new/box").mkdir(parents=True)
    with site.server(tmp_path / "new") as code:
        assert code == 2
    (option,) = re.findall(r"add (--[a-z-]+)", site.said)
    with site.server(tmp_path / "new", option) as code:
        assert code is None, site.said
        site.request("PUT", "box/key", body=b"content")
