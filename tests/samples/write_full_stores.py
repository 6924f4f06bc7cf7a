"""Generator of sample stores with objects, bucket configurations, IAM entities and share links: one archive per deployment.

Run it from the repository root, with the release's package first on the import path:

    release=$(mktemp -d) && git archive fadf873 objstore | tar -x -C "$release"
    PYTHONPATH=$release .venv/bin/python tests/samples/write_full_stores.py tests/samples/fadf873

Each archive also holds `expected.json`: what clients read from the release, and the credentials that it issued. The keys in
the archives protect nothing else. `tests/compatibility/test_stores.py` opens the stores with the current code.
The cluster sample of fadf873 contains data directories of etcd 3.4.23.
"""

import io
import json
import sys
import tarfile
import tempfile
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

import objstore
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.samples.write_stores import LARGE, contents_of, fill

DEPLOYMENTS = {
    "single": {"nodes": 1},
    "multidrive": {"nodes": 1, "drives": 4},
    "cluster": {"nodes": 3, "first_port": 19_400},
}
"""Arguments of `MixedCluster`. The cluster's ports are fixed because etcd and the node records store them."""
CODED_DEPLOYMENTS = {
    "six-drives": {"nodes": 1, "drives": 6},
    "coded-cluster": {"nodes": 4, "drives": 4, "first_port": 19_440},
}
"""Further deployments, which `write_coded_stores.py` introduced."""
SIX_DRIVE_CLUSTER = {"six-drive-cluster": {"nodes": 3, "drives": 2, "first_port": 19_480}}
"""The smallest cluster with five catalog replicas."""
WRITTEN_AT = datetime(2025, 1, 1, tzinfo=UTC)
"""The time that servers and clients are set to while they write the samples."""
BUCKET_READS = (
    *("get_bucket_policy", "get_bucket_cors", "get_public_access_block"),
    *("get_bucket_tagging", "get_bucket_acl", "get_bucket_policy_status"),
)


@contextmanager
def deployment(name, folder, now):
    """Return the stopped nodes of a deployment. Their clocks, and those of boto3 clients, start at `now`."""
    offset_s = round(now.timestamp() - time.time())  # noqa: TID251 - the real time is needed

    def shifted_now(remove_tzinfo=True):
        moment = datetime.now(UTC) + timedelta(seconds=offset_s)  # noqa: TID251
        return moment.replace(tzinfo=None) if remove_tzinfo else moment

    arguments = (DEPLOYMENTS | CODED_DEPLOYMENTS | SIX_DRIVE_CLUSTER)[name]
    with (
        MixedCluster(folder, clock_offset_s=offset_s, **arguments) as cluster,
        mock.patch("botocore.auth.get_current_datetime", shifted_now),
        mock.patch("botocore.crt.auth.get_current_datetime", shifted_now),
    ):
        yield cluster


def policy(*statements):
    """Return a policy document."""
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def allow(action, prefix, **more):
    """Return a statement that allows an action below a prefix of the bucket `access`."""
    resource = f"arn:aws:s3:::access/{prefix}/*"
    return {"Effect": "Allow", "Action": action, "Resource": resource, **more}


def configure_bucket(s3):
    """Create the bucket `access` with every configuration, and one object for each source of permissions."""
    bucket = {"Bucket": "access"}
    s3.create_bucket(**bucket)
    for prefix in ("public", "inline", "group", "managed", "role", "private"):
        s3.put_object(**bucket, Key=f"{prefix}/object", Body=prefix.encode())
    s3.put_object(**bucket, Key="managed/large", Body=LARGE)
    block = {"BlockPublicAcls": True, "IgnorePublicAcls": True, "BlockPublicPolicy": False}
    s3.put_public_access_block(**bucket, PublicAccessBlockConfiguration=block)
    s3.put_bucket_policy(**bucket, Policy=policy(allow("s3:GetObject", "public", Principal="*")))
    rule = {
        "AllowedOrigins": ["https://app.example"],
        "AllowedMethods": ["GET"],
        "MaxAgeSeconds": 60,
    }
    s3.put_bucket_cors(**bucket, CORSConfiguration={"CORSRules": [rule]})
    s3.put_bucket_tagging(**bucket, Tagging={"TagSet": [{"Key": "team", "Value": "storage"}]})


def create_identities(iam):
    """Create users, a group, a managed policy and a role. Return the role's ARN and the access keys."""
    tags = [{"Key": "team", "Value": "storage"}]
    alice = iam.create_user(UserName="alice", Path="/staff/", Tags=tags)["User"]["Arn"]
    iam.create_user(UserName="bob")
    iam.attach_user_policy(UserName="bob", PolicyArn="arn:aws:iam::aws:policy/readwrite")
    inline = policy(allow("s3:GetObject", "inline"))
    iam.put_user_policy(UserName="alice", PolicyName="inline", PolicyDocument=inline)
    iam.create_group(GroupName="readers")
    iam.add_user_to_group(GroupName="readers", UserName="alice")
    of_group = policy(allow("s3:GetObject", "group"))
    iam.put_group_policy(GroupName="readers", PolicyName="group", PolicyDocument=of_group)
    replaced = policy(allow("s3:GetObject", "private"))
    managed = iam.create_policy(PolicyName="managed", PolicyDocument=replaced)["Policy"]["Arn"]
    default = policy(allow(["s3:GetObject", "s3:PutObject"], "managed"))
    iam.create_policy_version(PolicyArn=managed, PolicyDocument=default, SetAsDefault=True)
    iam.attach_user_policy(UserName="alice", PolicyArn=managed)
    trust = policy({"Effect": "Allow", "Principal": {"AWS": alice}, "Action": "sts:AssumeRole"})
    role = iam.create_role(RoleName="auditor", AssumeRolePolicyDocument=trust, Tags=tags)["Role"]
    of_role = policy(allow("s3:GetObject", "role"))
    iam.put_role_policy(RoleName="auditor", PolicyName="role", PolicyDocument=of_role)
    keys = {}
    for name, user in (("alice", "alice"), ("bob", "bob"), ("inactive", "bob")):
        key = iam.create_access_key(UserName=user)["AccessKey"]
        keys[name] = [key["AccessKeyId"], key["SecretAccessKey"]]
    iam.update_access_key(UserName="bob", AccessKeyId=keys["inactive"][0], Status="Inactive")
    return role["Arn"], keys


def session_keys(response):
    """Return the temporary credentials of an STS response."""
    return [response["Credentials"][n] for n in ("AccessKeyId", "SecretAccessKey", "SessionToken")]


def populate(cluster):
    """Fill a running store, and return the contents of `expected.json`."""
    s3 = cluster.client(0, attempts=5)
    fill(s3)
    configure_bucket(s3)
    role, keys = create_identities(cluster.client(0, "iam"))
    sts = cluster.client(0, "sts", keys["alice"])
    keys["alice session"] = session_keys(sts.get_session_token(DurationSeconds=3600))
    keys["role session"] = session_keys(sts.assume_role(RoleArn=role, RoleSessionName="sample"))
    target = {"bucket": "access", "key": "managed/large"}
    links = {
        name: cluster.admin(0, "shares", "POST", target, **signer)
        for name, signer in (("root", {}), ("alice", {"keys": keys["alice"]}), ("revoked", {}))
    }
    cluster.admin(0, f"shares/{links['revoked']['id']}", "DELETE")
    urls = {name: link["url"] for name, link in links.items()}
    return {"role": role, "keys": keys, "links": urls, "state": state_of(cluster, 0)}


def state_of(cluster, node):
    """Return everything that root can read through a node, as JSON data."""
    s3, iam = cluster.client(node, attempts=5), cluster.client(node, "iam")
    policies = iam.list_policies(Scope="Local")["Policies"]
    responses = {name: getattr(s3, name)(Bucket="access") for name in BUCKET_READS}
    responses |= {
        "buckets": s3.list_buckets(),
        "users": iam.list_users(),
        "group": iam.get_group(GroupName="readers"),
        "group policy": iam.get_group_policy(GroupName="readers", PolicyName="group"),
        "user policy": iam.get_user_policy(UserName="alice", PolicyName="inline"),
        "policy versions": iam.list_policy_versions(PolicyArn=policies[0]["Arn"]),
        "role": iam.get_role(RoleName="auditor"),
        "role policy": iam.get_role_policy(RoleName="auditor", PolicyName="role"),
    }
    for user in ("alice", "bob"):
        for name in ("get_user", "list_access_keys", "list_attached_user_policies"):
            responses[f"{name} {user}"] = getattr(iam, name)(UserName=user)
    for response in responses.values():
        del response["ResponseMetadata"]
    fields = ("id", "bucket", "key", "by", "created", "expires")
    shares = [
        {name: one[name] for name in fields} for one in cluster.admin(node, "shares")["shares"]
    ]
    state = {**responses, "policies": policies, "shares": shares, "contents": contents_of(s3)}
    return json.loads(json.dumps(state, default=str))


def pack(folder, archive_path):
    """Archive a stopped deployment without logs, ballast files and the space that etcd preallocates. Hard links are kept."""
    names = {}
    with tarfile.open(archive_path, "w:xz", preset=9) as archive:
        for path in sorted(folder.rglob("*")):
            if not path.is_file() or path.name.endswith(("-room", "-shm", ".log", ".tmp")):
                continue
            data = path.read_bytes()
            if path.suffix == ".wal":  # The last record may itself end in zeros.
                data = data[: len(data.rstrip(b"\0")) + 4096]
            member = tarfile.TarInfo(str(path.relative_to(folder)))
            member.size, member.mode = len(data), path.stat().st_mode & 0o777
            member.mtime = int(WRITTEN_AT.timestamp())
            if (first := names.setdefault(path.stat().st_ino, member.name)) != member.name:
                member.type, member.linkname, member.size = tarfile.LNKTYPE, first, 0
            archive.addfile(member, io.BytesIO(data))


def unpack(archive_path, folder):
    """Restore the files of an archive with their permissions."""
    with tarfile.open(archive_path) as archive:
        for member in archive:
            path = folder / member.name
            path.parent.mkdir(parents=True, exist_ok=True)
            if member.islnk():
                path.hardlink_to(folder / member.linkname)
                continue
            path.write_bytes(archive.extractfile(member).read())
            path.chmod(member.mode)


def write(directory):
    """Write one archive for each deployment."""
    for name in DEPLOYMENTS:
        with tempfile.TemporaryDirectory() as folder:
            with deployment(name, Path(folder), WRITTEN_AT) as cluster:
                cluster.start_all(Path(objstore.__file__).parents[1])
                expected = populate(cluster)
                cluster.stop(*cluster.nodes)
            Path(folder, "expected.json").write_text(json.dumps(expected), encoding="utf-8")
            pack(Path(folder), directory / f"store-{name}.tar.xz")


if __name__ == "__main__":
    write(Path(sys.argv[1]))
