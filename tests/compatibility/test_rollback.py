"""What ends the rollback to an earlier release, and what does not."""

from __future__ import annotations

import pytest
from botocore.exceptions import ClientError

from tests.kit.clients.issuer import running_issuer
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, extract_release
from tests.needs import require
from tests.samples.write_service_stores import back_up
from tests.tiers import extended

pytestmark = pytest.mark.system
NOTICE = "no longer roll back"
WITHOUT_NEW_FORMAT = """
    account add other; account quota other --bytes 1TiB; account quota other --remove; account remove other; bucket add more;
    bucket quota box --bytes 1GiB; bucket policy box --remove; bucket remove more; clock --accept; compression set off box;
    compression set inherit box; compression set off --default; compression start box; compression cancel box;
    compression set on missing; drive retire /missing; job resume all; job throttle 100; user add app; key add app;
    policy attach readonly --user app; limit remove user app; limit set bucket box --requests none;
    limit set user missing --requests 1; limit remove account root; user remove app; ldap detach readonly --group cn=x;
    pitr window box off; pitr restore box --at 2001-01-01T00:00:00Z --key k; pitr cancel box 00; replication resync box;
    report start box missing; scrub start; share add box k; snapshot add missing one; snapshot add box a/b; snapshot remove box x;
    snapshot restore box x; snapshot schedule remove box x; target remove x; target add x webhook invalid; tolerance 1;
    tolerance 2; tolerance --drives 1; tolerance --drives 2; warehouse add UPPER; warehouse remove missing;
    warehouse rollback box a.b --snapshot x; master-key rotate missing
"""
"""Commands that store only old formats, change nothing, or fail."""


def test_only_a_command_that_stores_a_new_format_ends_the_rollback_and_says_so(tmp_path):
    require("release")
    with MixedCluster(tmp_path / "store", nodes=1) as store:
        store.start_all(extract_release(tmp_path / "release"))
        store.client(0).create_bucket(Bucket="box")
        store.client(0).put_object(Bucket="box", Key="k")
        store.restart(0)
        output = []
        for command in WITHOUT_NEW_FORMAT.split(";"):
            said = store.run(CURRENT, *command.split(), "--url", store.url(0)).stderr
            output.append(said)
            assert (store.admin(0, "feature-level")["level"], NOTICE in said) == (1, False), command
        for command in ("pitr window box 1d", "snapshot add box one", "compression set on box"):
            assert NOTICE in store.run(CURRENT, *command.split(), "--url", store.url(0)).stderr
        assert not [said for said in output if "Usage:" in said]


def test_a_command_on_a_stopped_store_of_an_older_release_says_so_too(tmp_path):
    require("release")
    with MixedCluster(tmp_path / "store", nodes=1) as store:
        store.start_all(extract_release(tmp_path / "release", "901fdc7c"))
        store.client(0).create_bucket(Bucket="box")
        store.stop(0)
        (config := tmp_path / "objstore.toml").write_text(
            f'address = "{store.url(0).removeprefix("http://")}"'
        )
        for mode in ("off", "on"):
            done = store.run(
                CURRENT,
                "compression",
                "set",
                mode,
                "box",
                f"--data={store.directories(0)[0]}",
                f"--config={config}",
            )
            assert (done.returncode, NOTICE in done.stderr) == (0, mode == "on"), done.stderr


@pytest.mark.parametrize("nodes", [1, extended(3)])
def test_an_oidc_users_key_needs_level_6_and_survives_a_restore(tmp_path, nodes):
    require("release")
    release, config = extract_release(tmp_path / "release", "a60ea06e"), tmp_path / "objstore.toml"
    options = ("--config", str(config))
    with running_issuer() as issuer, MixedCluster(tmp_path / "store", nodes=nodes) as store:
        config.write_text(
            f'[[oidc_providers]]\nconfig_url = "{issuer.url}/.well-known/openid-configuration"\nclient_id = "store"'
        )
        store.start_all(release, options)
        store.restart(0, CURRENT, options)
        session = store.client(0, "sts", attempts=5).assume_role_with_web_identity(
            RoleArn="arn:xxx:xxx:xxx:xxxx",
            RoleSessionName="job",
            WebIdentityToken=issuer.token(None, policy="readwrite"),
        )["Credentials"]
        iam = store.client(
            0,
            "iam",
            [session[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")],
            attempts=3,
        )
        for node in store.nodes[1:]:
            with pytest.raises(ClientError, match="feature level 6"):
                iam.create_access_key()
            store.restart(node, CURRENT, options)
        key = iam.create_access_key()["AccessKey"]
        keys = key["AccessKeyId"], key["SecretAccessKey"]
        store.client(nodes - 1, keys=keys, attempts=5).create_bucket(Bucket="box")
        assert keys[0] in store.run(CURRENT, "key", "list", "oidc:*", "--url", store.url(0)).stdout
        back_up(store, CURRENT)
        with pytest.raises(RuntimeError, match="feature level is 6"):
            store.restart(0, release, options)
    (backup,) = (store.folder / "backup").glob("20*")
    with MixedCluster(tmp_path / "restored", nodes=1) as restored:
        (directory,) = restored.directories(0)
        directory.mkdir(parents=True)
        done = restored.run(CURRENT, "restore", str(backup), f"--to={directory}")
        assert done.returncode == 0, done.stderr
        restored.start_all(CURRENT, options)
        restored.client(0, keys=keys).put_object(Bucket="box", Key="k")
        restored.run(CURRENT, "key", "remove", "oidc:job", keys[0], "--url", restored.url(0))
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            restored.client(0, keys=keys).put_object(Bucket="box", Key="k")
