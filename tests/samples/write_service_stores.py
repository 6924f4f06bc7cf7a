"""Generator of sample stores that use the data services: locks, encryption, restore windows, targets and a backup.

They also contain everything that `write_full_stores.py` writes. Run it as root from the repository root. The namespaces keep the
host name and the boot ID of the machine out of the stores:

    release=$(mktemp -d) && git archive d37f80e8 objstore | tar -x -C "$release"
    echo 00000000-0000-0000-0000-000000000000 > "$release/boot_id"
    PYTHONPATH=$release unshare --mount --uts sh -c 'hostname sample &&
        mount --bind "$PYTHONPATH/boot_id" /proc/sys/kernel/random/boot_id &&
        .venv/bin/python tests/samples/write_service_stores.py tests/samples/d37f80e8'

Each archive holds the data directories, a backup of the running store, and `expected.json`. Its keys protect nothing else.
`tests/compatibility/test_service_stores.py` opens the stores and restores the backups with the current code.
"""

import json
import sys
import tempfile
import threading
from contextlib import contextmanager
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import objstore
from tests.kit.clients.change_feed import read_feed
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until
from tests.samples import write_full_stores as full
from tests.samples.write_stores import CUSTOMER_KEY, LARGE

WEBHOOK_PORTS = {"single": 19_420, "multidrive": 19_421, "cluster": 19_422}
"""Fixed, because the stored targets contain them."""
WEBHOOK_TOKEN = "sample-token"
EXTENT = LARGE[:20_000]
"""Above the inline limit of `OPTIONS`. Ciphertext does not compress, so it is short."""
OPTIONS = ("--inline-limit-bytes", "16384")
RETIRED = {"overwritten": b"first", "deleted": EXTENT}
"""The objects of the bucket `retired` that only its restore window still holds."""
SPREAD_KEYS = [f"key-{number}" for number in range(12)]
BUCKET_READS = {
    "locked": ("get_object_lock_configuration",),
    "encrypted": ("get_bucket_encryption",),
    "spread": ("get_bucket_lifecycle_configuration", "get_bucket_website"),
    "events": ("get_bucket_notification_configuration",),
}


@contextmanager
def webhook(name, status):
    """Serve the webhook of a deployment. Yield the list of (Authorization header, object key) of the events that arrive."""
    events = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            keys = [record["s3"]["object"]["key"] for record in message.get("Records", ())]
            events.extend((self.headers["Authorization"], key) for key in keys)
            self.send_response(status if keys else 200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with (
        reserved_ports(1, first=WEBHOOK_PORTS[name]) as port,
        ThreadingHTTPServer(("127.0.0.1", port), Handler) as server,
    ):
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield events
        finally:
            server.shutdown()
            thread.join()


def lock_versions(s3):
    """Write one version under each kind of lock."""
    bucket = {"Bucket": "locked"}
    s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True)
    s3.put_object(**bucket, Key="held", Body=b"held", ObjectLockLegalHoldStatus="ON")
    until = full.WRITTEN_AT + timedelta(days=365)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
    s3.put_object(**bucket, Key="compliance", Body=EXTENT, **lock)
    s3.delete_object(**bucket, Key="compliance")
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 30}}
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    s3.put_object_lock_configuration(**bucket, ObjectLockConfiguration=configuration)
    s3.put_object(**bucket, Key="governance", Body=b"governance")


def encrypt_objects(cluster, s3):
    """Write objects with each kind of encryption, under two versions of a master key."""
    bucket = {"Bucket": "encrypted"}
    s3.create_bucket(**bucket)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(**bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    cluster.admin(0, "master-keys", "POST", {"name": "invoices"})
    kms = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "invoices"}
    s3.put_object(**bucket, Key="sse-s3/extent", Body=EXTENT)
    s3.put_object(**bucket, Key="sse-kms/before-rotation", Body=b"before", **kms)
    cluster.admin(0, "master-keys/invoices/rotate", "POST", {})
    s3.put_object(**bucket, Key="sse-kms/after-rotation", Body=b"after", **kms)
    s3.put_object(**bucket, Key="sse-c/inline", Body=b"customer", **CUSTOMER_KEY)
    for key in ("sse-s3/open", "sse-s3/multipart"):
        upload = {**bucket, "Key": key}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        etag = s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    s3.complete_multipart_upload(
        **upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}
    )


def restore(cluster, at, **options):
    """Restore the bucket `retired` to a time, and return the result."""
    run = cluster.admin(0, "restores", "POST", {"bucket": "retired", "at": at, **options})
    path = f"restores/{run['id']}?bucket=retired"
    wait_until(lambda: cluster.admin(0, path)["state"] != "running", "the end of the restore")
    return cluster.admin(0, path)


def retire_versions(cluster, s3):
    """Overwrite and delete the objects of `RETIRED`. Return a time at which they were current."""
    bucket = {"Bucket": "retired"}
    s3.create_bucket(**bucket)
    cluster.admin(0, "restore-window", "PUT", {"bucket": "retired", "seconds": 7 * 86_400})
    for key, body in RETIRED.items():
        s3.put_object(**bucket, Key=key, Body=body)
    window = cluster.admin(0, "restore-window?bucket=retired")
    at = restore(cluster, window["earliest"], dry_run=True)["started"]
    s3.put_object(**bucket, Key="overwritten", Body=b"second")
    s3.delete_object(**bucket, Key="deleted")
    return at


def fill_spread_bucket(s3):
    """Write keys that fall into several partitions of a cluster, with lifecycle rules that are not due."""
    bucket = {"Bucket": "spread"}
    s3.create_bucket(**bucket)
    rule = {"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 365}}
    s3.put_bucket_lifecycle_configuration(**bucket, LifecycleConfiguration={"Rules": [rule]})
    website = {"IndexDocument": {"Suffix": "index.html"}}
    s3.put_bucket_website(**bucket, WebsiteConfiguration=website)
    for key in SPREAD_KEYS:
        s3.put_object(**bucket, Key=key, Body=key.encode())


def queue_event(cluster, s3, name):
    """Add two targets, and write an object whose event stays undelivered. Return a feed token from before the write."""
    url = f"http://127.0.0.1:{WEBHOOK_PORTS[name]}"
    hook = {"name": "hook", "kind": "webhook", "options": {"auth_token": WEBHOOK_TOKEN}}
    site = {"name": "site", "kind": "s3", "options": {"access_key": "a", "secret_key": "b"}}
    for target in (hook, site):
        cluster.admin(0, "targets", "POST", {**target, "url": url})
    s3.create_bucket(Bucket="events")
    rule = {"QueueArn": "arn:aws:sqs:us-east-1:000000000000:hook", "Events": ["s3:ObjectCreated:*"]}
    s3.put_bucket_notification_configuration(
        Bucket="events", NotificationConfiguration={"QueueConfigurations": [rule]}
    )
    cluster.admin(0, "buckets/events/change-feed", "PUT", {"retention_seconds": 86_400})
    token = cluster.admin(0, "buckets/events/changes")["token"]
    s3.put_object(Bucket="events", Key="undelivered", Body=b"event")
    return token


def services_of(cluster, node):
    """Return the configuration and state of the data services, as JSON data."""
    s3 = cluster.client(node, attempts=5)
    state = {
        name: getattr(s3, name)(Bucket=bucket)
        for bucket, names in BUCKET_READS.items()
        for name in names
    }
    for response in state.values():
        del response["ResponseMetadata"]
    window = cluster.admin(node, "restore-window?bucket=retired")
    state |= {
        "window": {name: window[name] for name in ("seconds", "versions", "bytes")},
        "restores": cluster.admin(node, "restores?bucket=retired")["restores"],
        "targets": cluster.admin(node, "targets?probe=false")["targets"],
        "master keys": cluster.admin(node, "master-keys")["keys"],
    }
    return json.loads(json.dumps(state, default=str))


def partitions_of(cluster):
    """Return the partition of each key of the bucket `spread`."""
    return [cluster.admin(0, f"explain?bucket=spread&key={k}")["partition"] for k in SPREAD_KEYS]


def populate(cluster, name):
    """Fill a running store, and return the contents of `expected.json`."""
    s3 = cluster.client(0, attempts=5)
    lock_versions(s3)
    encrypt_objects(cluster, s3)
    before_retirement = retire_versions(cluster, s3)
    fill_spread_bucket(s3)
    token = queue_event(cluster, s3, name)
    return full.populate(cluster) | {
        "before retirement": before_retirement,
        "partitions": partitions_of(cluster),
        "token": token,
        "changes": read_feed(cluster, 0, "events", token)[0],
        "services": services_of(cluster, 0),
    }


def back_up(cluster, release):
    """Back up the running store into `backup/`."""
    if len(cluster.nodes) > 1:
        secret = str(cluster.secret)
        source = ["--peer-address", cluster.peer_address(0), "--cluster-secret-file", secret]
    else:
        source = map(str, cluster.directories(0))
    done = cluster.run(release, "backup", *source, "--to", str(cluster.folder / "backup"))
    assert done.returncode == 0, done.stdout + done.stderr


def write(directory):
    """Write one archive for each deployment."""
    release = Path(objstore.__file__).parents[1]
    for name in full.DEPLOYMENTS:
        with tempfile.TemporaryDirectory(prefix="sample-") as folder:
            with (
                webhook(name, 503),
                full.deployment(name, Path(folder), full.WRITTEN_AT) as cluster,
            ):
                cluster.start_all(release, OPTIONS)
                expected = populate(cluster, name)
                back_up(cluster, release)
                cluster.stop(*cluster.nodes)
            Path(folder, "expected.json").write_text(json.dumps(expected), encoding="utf-8")
            full.pack(Path(folder), directory / f"store-{name}.tar.xz")


if __name__ == "__main__":
    write(Path(sys.argv[1]))
