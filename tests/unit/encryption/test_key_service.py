"""The key service with the local key ring."""

from __future__ import annotations

import asyncio
import base64

import pytest
from msgspec.structs import replace

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.config.settings import KmsSettings, Secret
from objstore.encryption.key_ring import VERSIONS, version_of
from objstore.encryption.key_service import KeyService
from objstore.model.encryption import WrappedKey
from objstore.model.errors import (
    CorruptRecord,
    InvalidArgument,
    KmsKeyExists,
    KmsKeyNotFound,
    MasterKeyUnavailable,
    Unavailable,
)
from tests.kit.fakes.mirror_cluster import mirror_cluster
from tests.kit.fakes.virtual_time import run_in_virtual_time

DATA_KEY = bytes(range(32))
FIRST, SECOND = (base64.b64encode(bytes([number]) * 32).decode() for number in (1, 2))


@pytest.fixture
def run(tmp_path):
    async def with_store(scenario):
        async with SqliteControlStore.open(tmp_path / "control.db") as control:
            await scenario(control)

    return lambda scenario: asyncio.run(with_store(scenario))


def with_secret(control, *lines):
    return KeyService(control, KmsSettings(kms_secret_key=Secret("\n".join(lines))))


async def content(control):
    return {item.key: item.value for item in await control.list("")}


def test_rotation_keeps_old_versions(run):
    async def scenario(control):
        keys = KeyService(control)
        first = await keys.wrap(DATA_KEY, "", b"context")
        await keys.rotate("")
        second = await keys.wrap(DATA_KEY, "", b"context")
        assert (first.version, second.version) == (1, 2)
        assert version_of(first.ciphertext) != version_of(second.ciphertext)
        for wrapped in (first, second):
            assert DATA_KEY not in wrapped.ciphertext
            assert await KeyService(control).unwrap(wrapped, b"context") == DATA_KEY
        for wrapped, context in (
            (first, b"other"),
            (replace(first, ciphertext=first.ciphertext[:-1]), b"context"),
        ):
            with pytest.raises(CorruptRecord):
                await keys.unwrap(wrapped, context)

    run(scenario)


def test_key_ids_of_all_clients_name_the_same_key(run):
    async def scenario(control):
        keys = KeyService(control, KmsSettings(kms_keys=("declared",)), region="eu-1")
        version = (await keys.create("app")).versions[0]
        for key_id in (
            "app",
            "alias/app",
            "arn:aws:kms:app",
            "arn:aws:kms:us-east-1:123456789012:key/app",
            "arn:aws-cn:kms:::alias/app",
        ):
            wrapped = await keys.wrap(DATA_KEY, key_id, b"")
            assert (wrapped.key_id, version_of(wrapped.ciphertext)) == (key_id, version)
        managed = await keys.wrap(DATA_KEY, "alias/aws/s3", b"")
        assert managed.key_id == "arn:aws:kms:eu-1:000000000000:key/objstore-default"
        await keys.check("declared")
        before = await content(control)
        for key_id in ("other", "App", "app\n", "a/b", "arn:aws:s3:::app", "x" * 129, "ключ"):
            with pytest.raises(KmsKeyNotFound):
                await keys.check(key_id)
        with pytest.raises(KmsKeyExists):
            await keys.create("app")
        with pytest.raises(InvalidArgument):
            await keys.create("../app")
        assert await content(control) == before

    run(scenario)


def test_a_missing_or_wrong_secret_key_changes_nothing(run, tmp_path):
    async def scenario(control):
        keys = with_secret(control, FIRST)
        wrapped = await keys.wrap(DATA_KEY, "", b"")
        before = await content(control)
        material = await keys.ring.open(version_of(wrapped.ciphertext))
        assert not any(material in value for value in before.values())
        file = tmp_path / "key"
        from_file = KeyService(control, KmsSettings(kms_secret_key_file=file))
        for broken, message in (
            (KeyService(control), "has none"),
            (with_secret(control, SECOND), "has a different one"),
            (from_file, "cannot read"),
        ):
            for attempt in (
                broken.unwrap(wrapped, b""),
                broken.check(""),
                broken.create("new"),
                broken.rotate(""),
            ):
                with pytest.raises(MasterKeyUnavailable, match=f"{message}.*kms_secret_key_file"):
                    await attempt
        with pytest.raises(MasterKeyUnavailable):
            await with_secret(control, SECOND).protect()
        assert await content(control) == before
        file.write_text(FIRST)
        assert await from_file.unwrap(wrapped, b"") == DATA_KEY

    run(scenario)


def test_a_ring_moves_to_a_secret_key_and_then_to_another(run):
    async def scenario(control):
        wrapped = [await KeyService(control).wrap(DATA_KEY, "", b"")]
        with pytest.raises(InvalidArgument, match="nothing to protect"):
            await KeyService(control).protect()
        for lines in ((FIRST,), (SECOND, FIRST)):
            await with_secret(control, *lines).protect()
            keys = with_secret(control, lines[0])
            assert await keys.ring.seals() == {await keys.ring.configured_seal()}
            wrapped.append(await keys.wrap(DATA_KEY, "", b""))
            assert [await keys.unwrap(one, b"") for one in wrapped] == [DATA_KEY] * len(wrapped)
        assert [one.version for one in wrapped] == [1, 2, 3]

    run(scenario)


def test_a_lost_version_is_not_replaced(run):
    async def scenario(control):
        wrapped = await KeyService(control).wrap(DATA_KEY, "", b"")
        await control.delete(VERSIONS + version_of(wrapped.ciphertext).hex())
        keys = KeyService(control)
        for attempt in (keys.unwrap(wrapped, b""), keys.check("")):
            with pytest.raises(MasterKeyUnavailable, match="restore the store from a backup"):
                await attempt

    run(scenario)


def test_the_stored_format_stays_readable(run):
    async def scenario(control):
        await control.put(
            VERSIONS + "2c34c4d8d15792dc",
            bytes.fromhex(
                "01a94dbbb8b645377792c408ff22a9ad7cc1d879c4403b8adf1f554de8c9d09561e66a7c019355f1873bd095"
                "4b83ef691284dd06e78b9f3aed951556ceff1a80cd2a62b857a4f81564015963afa0daf5a5fa719c8dd5"
            ),
        )
        wrapped = WrappedKey(
            "objstore-default",
            1,
            bytes.fromhex(
                "012c34c4d8d15792dc08780e43ebf4aeab80aaee40be9a8b9983194dae121edae5139944590067ccb20936cc"
                "33bddd6e2606e2e29bd856d5e187a4fa706f7f3efa8fd60452c1182d03"
            ),
        )
        assert await with_secret(control, FIRST).unwrap(wrapped, b"context") == DATA_KEY

    run(scenario)


def test_gateways_agree_on_the_first_key_and_use_it_without_etcd(tmp_path):
    async def scenario():
        async with mirror_cluster(tmp_path) as cluster:
            services = [KeyService(node.mirror) for node in cluster.nodes]
            wrapped = await asyncio.gather(*(keys.wrap(DATA_KEY, "", b"") for keys in services * 2))
            assert len({version_of(one.ciphertext) for one in wrapped}) == 1
            await asyncio.sleep(1)
            for node in cluster.nodes:
                node.route.is_cut = True
            keys = KeyService(cluster.nodes[1].mirror)
            await keys.check("")
            assert await keys.unwrap(wrapped[0], b"") == DATA_KEY
            with pytest.raises(Unavailable):
                await keys.rotate("")

    run_in_virtual_time(scenario())


def test_a_rollback_of_etcd_keeps_the_keys_of_both_histories(tmp_path):
    async def scenario():
        async with mirror_cluster(tmp_path) as cluster:
            knowing, *others = cluster.nodes
            await knowing.mirror.put("iam/ann", b"key")
            await asyncio.sleep(1)
            dump = await cluster.etcd.dump()
            for node in others:
                await node.stop()
            before = await KeyService(knowing.mirror).wrap(DATA_KEY, "", b"")
            await knowing.stop()
            cluster.etcd.restore(*dump)
            for node in others:
                await node.start()
            await asyncio.sleep(1)
            after = await KeyService(others[0].mirror).wrap(DATA_KEY, "", b"")
            assert version_of(before.ciphertext) != version_of(after.ciphertext)
            await knowing.start()
            await asyncio.sleep(9)
            for node in cluster.nodes:
                assert node.readiness.problems() == {}
                for wrapped in (before, after):
                    assert await KeyService(node.mirror).unwrap(wrapped, b"") == DATA_KEY

    run_in_virtual_time(scenario())
