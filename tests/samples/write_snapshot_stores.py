"""Generator of sample stores that use feature level 3: bucket snapshots, linked shards, an Iceberg warehouse and LDAP mappings.

They also contain everything that `write_full_stores.py` writes, rows with long metadata and a deleted object in the trash.
The cluster has objects in its repair queue. The generator needs `slapd`. Run it as `write_service_stores.py` describes, with
the commit a852f77c.

Each archive holds the data directories, a backup of the running store, and `expected.json`. Its keys protect nothing else.
`tests/compatibility/test_snapshot_stores.py` opens the stores and restores the backups with the current code.
"""

import json
import sys
import tempfile
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import Request

import objstore
from tests.kit.clients.iceberg import SCHEMA, appending
from tests.kit.machines.mixed_cluster import ROOT_KEYS, http_get
from tests.kit.machines.slapd import Slapd, group_dn, user_dn
from tests.kit.waiting import wait_until
from tests.samples import write_full_stores as full
from tests.samples.write_service_stores import OPTIONS, back_up

LINKED = b"linked " * 5_000
TRASHED = b"trashed " * 5_000
DEGRADED = {f"degraded-{number}": b"degraded %d " % number * 3_000 for number in range(3)}
"""Written to the cluster's bucket `linked` after the backup, while the last node is stopped."""
LONG_METADATA = {"note": "n" * 1_500}
STATES = {
    "first": {"kept": b"kept", "changed": b"one " * 9_000, "deleted": b"deleted " * 5_000},
    "second": {"kept": b"kept", "changed": b"two", "added": b"added " * 6_000},
    "live": {"kept": b"kept", "changed": b"three " * 6_000},
}
"""The contents of the bucket `history` in its two snapshots and afterwards."""
SNAPSHOTS = "buckets/history/snapshots"
TABLE = "namespaces/db/tables/events"


def ldap_options(slapd, folder):
    """Return the options with which a server uses an LDAP directory."""
    path = folder / "ldap.toml"
    path.write_text("".join(f'{name} = "{value}"\n' for name, value in slapd.settings().items()))
    return ("--config", str(path))


def take_snapshots(cluster, s3):
    """Take the bucket `history` through `STATES`. Return credentials that are pinned to the first snapshot."""
    s3.create_bucket(Bucket="history")
    before = {}
    for name, state in STATES.items():
        for key in before.keys() - state.keys():
            s3.delete_object(Bucket="history", Key=key)
        for key, body in sorted(state.items() - before.items()):
            s3.put_object(Bucket="history", Key=key, Body=body, Metadata=LONG_METADATA)
        if name != "live":
            cluster.admin(0, SNAPSHOTS, "POST", {"name": name})
        before = state
    return pinned_keys(cluster, "first")


def pinned_keys(cluster, snapshot):
    keys = cluster.admin(0, f"{SNAPSHOTS}/{snapshot}/credentials", "POST", {})
    return [keys[name] for name in ("access_key_id", "secret_access_key", "session_token")]


def link_objects(s3):
    """Write `source`, `copy` and `renamed` with the same shard files, and a version with long metadata."""
    bucket = {"Bucket": "linked"}
    tags = [{"Key": "objstore:partitions", "Value": "1"}]
    s3.create_bucket(**bucket, CreateBucketConfiguration={"Tags": tags})
    s3.put_object(**bucket, Key="source", Body=LINKED)
    for key in ("copy", "temporary"):
        s3.copy_object(**bucket, Key=key, CopySource="linked/source")
    s3.rename_object(**bucket, Key="renamed", RenameSource="temporary")
    for body in (b"noncurrent", b"current"):
        s3.put_object(Bucket="versions", Key="long", Body=body, Metadata=LONG_METADATA)


def iceberg(cluster, path, body=None):
    """Call the catalog of the warehouse `box` as root."""
    url = f"{cluster.url(cluster.nodes[0])}/_iceberg/v1"
    form = dict(zip(("client_id", "client_secret"), ROOT_KEYS, strict=True))
    form = urlencode(form | {"grant_type": "client_credentials"}).encode()
    token = json.loads(http_get(Request(f"{url}/oauth/tokens", form)))["access_token"]
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    return json.loads(http_get(Request(f"{url}/box/{path}", data, headers)))


def create_table(cluster, s3):
    s3.create_bucket(Bucket="box")
    cluster.admin(0, "warehouses/box", "PUT", {})
    iceberg(cluster, "namespaces", {"namespace": ["db"]})
    iceberg(cluster, "namespaces/db/tables", {"name": "events", "schema": SCHEMA})
    commit = appending(1)
    commit["updates"][0]["snapshot"]["timestamp-ms"] = int(full.WRITTEN_AT.timestamp() * 1000)
    iceberg(cluster, TABLE, commit)


def attach_ldap_policies(cluster):
    """Let the members of the group Staff write, and `dave` read."""
    cluster.admin(0, "ldap/policies", "POST", {"group": group_dn("Staff"), "attach": ["readwrite"]})
    cluster.admin(0, "ldap/policies", "POST", {"user": user_dn("dave"), "attach": ["readonly"]})


def files_with(folder, body):
    """Return the shard files of a deployment that hold the start of an object."""
    found = (path for path in folder.glob("node-*/drive-*/**/*") if path.is_file())
    return [path for path in found if "." not in path.name[-8:] and body[:64] in path.read_bytes()]


def fill_trash(cluster, s3):
    s3.put_object(Bucket="linked", Key="trashed", Body=TRASHED)
    s3.delete_object(Bucket="linked", Key="trashed")
    wait_until(
        lambda: {"trash" in path.parts for path in files_with(cluster.folder, TRASHED)} == {True},
        "the garbage collector",
        every_s=1,
    )


def features_of(cluster):
    """Return the snapshots, the table and the LDAP mappings, as JSON data."""
    return {
        "snapshots": cluster.admin(0, SNAPSHOTS),
        "diff": cluster.admin(0, f"{SNAPSHOTS}/first/diff?to=second"),
        "table": iceberg(cluster, TABLE)["metadata"],
        "ldap": cluster.admin(0, "ldap/policies"),
    }


def populate(cluster):
    """Fill a running store, and return the contents of `expected.json`."""
    expected, s3 = full.populate(cluster), cluster.client(0, attempts=5)
    pinned = take_snapshots(cluster, s3)
    link_objects(s3)
    create_table(cluster, s3)
    attach_ldap_policies(cluster)
    fill_trash(cluster, s3)
    state = full.state_of(cluster, 0)
    return expected | {"pinned": pinned, "features": features_of(cluster), "backup state": state}


def queue_repairs(cluster):
    cluster.stop(cluster.nodes[-1])
    for key, body in DEGRADED.items():
        cluster.client(0, attempts=10).put_object(Bucket="linked", Key=key, Body=body)


def write(directory):
    """Write one archive for each deployment."""
    release = Path(objstore.__file__).parents[1]
    for name in full.DEPLOYMENTS:
        with (
            tempfile.TemporaryDirectory(prefix="sample-") as folder,
            tempfile.TemporaryDirectory() as ldap_folder,
            Slapd(Path(ldap_folder)) as slapd,
        ):
            with full.deployment(name, Path(folder), full.WRITTEN_AT) as cluster:
                cluster.start_all(release, (*OPTIONS, *ldap_options(slapd, Path(ldap_folder))))
                expected = populate(cluster)
                back_up(cluster, release)
                if name == "cluster":
                    queue_repairs(cluster)
                expected["state"] = full.state_of(cluster, 0)
                cluster.stop(*cluster.processes)
            Path(folder, "expected.json").write_text(json.dumps(expected), encoding="utf-8")
            full.pack(Path(folder), directory / f"store-{name}.tar.xz")


if __name__ == "__main__":
    write(Path(sys.argv[1]))
