"""Generator of sample stores that use feature level 6: a setup file and an OIDC user's access key. They also record a backup.

They contain everything that `write_coded_stores.py` writes, including its backups. Run it as `write_service_stores.py`
describes, with the commit 776c96fe. `tests/compatibility/test_setup_stores.py` opens the stores with the current code.
"""

import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.kit.clients.issuer import HOUR_S, running_issuer
from tests.kit.machines.ports import reserved_ports
from tests.samples import write_coded_stores as coded
from tests.samples import write_full_stores as full

NAMES = tuple(full.DEPLOYMENTS)
ISSUER_PORT = 19_430
"""The port is fixed, because a change of the provider's URL ends the keys of its users."""
BUCKET = "declared"
KEYS = {
    "user": ("app", "the-secret-of-app"),
    "service account": ("app-service", "the-secret-of-the-service"),
    "leaver": ("leaver", "the-secret-of-the-leaver"),
}
"""The declared keys that work."""
REVOKED_KEY = ("revoked", "the-secret-that-leaked")
"""A declared key that an operator deleted afterwards."""
SETUP = f"""
[buckets.{BUCKET}]
versioning = "Enabled"
quota = {{ size = "1GiB" }}
tags = {{ team = "storage" }}

[groups.writers]
policies = ["readwrite"]

[users.app]
secret_key = "{KEYS["user"][1]}"
groups = ["writers"]

[service_accounts.app-service]
user = "app"
secret_key = "{KEYS["service account"][1]}"
"""
LEAVER = f"""
[users.leaver]
secret_key = "{KEYS["leaver"][1]}"
groups = ["writers"]
"""
REVOKED = f"""
[users.revoked]
secret_key = "{REVOKED_KEY[1]}"
groups = ["writers"]
"""


def write_setup_file(folder, text):
    """Write a setup file that reads each of its secrets from a file beside it."""
    for name, secret in (*KEYS.values(), REVOKED_KEY):
        (folder / f"{name}.secret").write_text(secret, encoding="utf-8")
        text = text.replace(f'"{secret}"', f'{{ file = "{name}.secret" }}')
    path = folder / "setup.toml"
    path.write_text(text, encoding="utf-8")
    return path


@contextmanager
def provider_and_setup():
    """Run the OIDC provider. Yield it, and the options of `serve` that name it and the setup file."""
    with (
        reserved_ports(1, first=ISSUER_PORT),
        running_issuer(ISSUER_PORT) as issuer,
        tempfile.TemporaryDirectory() as name,
    ):
        config = Path(name, "objstore.toml")
        config.write_text(
            "[[oidc_providers]]\n"
            f'config_url = "{issuer.url}/.well-known/openid-configuration"\n'
            'client_id = "store"\n',
            encoding="utf-8",
        )
        setup_file = write_setup_file(Path(name), SETUP + LEAVER + REVOKED)
        options = (f"--config={config}", f"--setup-file={setup_file}", "--backup-interval-s=1d")
        yield issuer, (*coded.OPTIONS, *options)


def create_oidc_key(cluster, issuer):
    expiry = int(full.WRITTEN_AT.timestamp()) + HOUR_S
    session = cluster.client(0, "sts", attempts=5).assume_role_with_web_identity(
        RoleArn="arn:minio:iam:::role/unused",
        RoleSessionName="job",
        WebIdentityToken=issuer.token(None, policy="readonly", exp=expiry),
    )
    key = cluster.client(0, "iam", full.session_keys(session)).create_access_key()["AccessKey"]
    return [key["AccessKeyId"], key["SecretAccessKey"]]


def backup_status_of(cluster):
    return cluster.admin(0, "health")["backup"]


def write(directory):
    """Write one archive for each deployment."""
    with provider_and_setup() as (issuer, options):

        def populate(cluster, release):
            cluster.client(0, keys=KEYS["user"], attempts=5).put_object(Bucket=BUCKET, Key="key")
            words = ("key", "remove", "revoked", REVOKED_KEY[0], "--url", cluster.url(0))
            cluster.run(release, *words).check_returncode()
            oidc_key = create_oidc_key(cluster, issuer)
            expected = coded.populate(cluster, release)
            return expected | {"OIDC key": oidc_key, "backup": backup_status_of(cluster)}

        coded.write(directory, NAMES, populate, options)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
