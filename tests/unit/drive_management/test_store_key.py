"""Choosing the store key in stores of earlier versions, which have no fingerprint and whose copies may disagree."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.drive_management.store_key import FINGERPRINT_KEY, RESET_FILE, open_store_key
from objstore.model.errors import StorageFull
from objstore.model.startup import StartupError
from tests.kit.fakes.sealed_users import add_user, secret_of

GOOD, BAD, SHORT = bytes(range(32)), bytes(range(1, 33)), b""


@pytest.fixture
def earlier_store(tmp_path):
    """Run a scenario on a store with these copies of the key, and with one user for each of the sealing keys."""

    def run(story, copies, sealing):
        directories = [tmp_path / str(number) for number in range(len(copies))]
        for directory, key in zip(directories, copies, strict=True):
            directory.mkdir()
            if key is not None:
                (directory / "store-key").write_text(f"{key.hex()}\n")

        async def inside():
            async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
                for number, key in enumerate(sealing):
                    await add_user(control, f"user{number}", key)
                await story(control, directories)

        asyncio.run(inside())

    return run


@pytest.mark.parametrize(
    ("copies", "sealing"),
    [
        ([GOOD], [GOOD]),
        ([GOOD, None], []),
        ([BAD, GOOD, GOOD], []),
        ([BAD, BAD, GOOD], [GOOD]),
        ([BAD, GOOD, GOOD], [GOOD, BAD]),
        ([SHORT, GOOD, GOOD], [SHORT, SHORT]),
    ],
    ids=["intact", "one copy", "majority", "secrets outvote", "both in use", "emptied"],
)
def test_upgrade_of_a_store_whose_key_file_copies_differ_keeps_every_secret_decryptable(
    earlier_store, copies, sealing
):
    """Earlier versions sealed with the first copy, so secrets from before and after its damage have different keys."""

    async def story(control, directories):
        assert (await open_store_key(control, directories)).reveal() == GOOD.hex()
        for number in range(len(sealing)):
            assert await secret_of(control, f"user{number}", GOOD) == f"of user{number}"
        for directory, before in zip(directories, copies, strict=True):
            assert (directory / "store-key").read_text() == f"{GOOD.hex()}\n"
            kept = [path.read_text() for path in directory.glob("quarantine/*store-key")]
            assert kept == ([] if before in {GOOD, None} else [f"{before.hex()}\n"])
        # The format is fixed: HMAC-SHA-256 of a constant text.
        assert (
            await control.get(FINGERPRINT_KEY)
        ).value == b"bebbef8996f3f868c4c7f46dac5b61be223b8c6696b7e7fa907b52ee184e97ad"

    earlier_store(story, copies, sealing)


def test_truncated_encryption_key_stays_in_use_while_secrets_are_encrypted_with_it(earlier_store):
    """Such a store worked with earlier versions, and has no better copy."""

    async def story(control, directories):
        for _ in range(2):
            assert (await open_store_key(control, directories)).reveal() == GOOD[:20].hex()

    earlier_store(story, [GOOD[:20]], [GOOD[:20]])


@pytest.mark.parametrize("copies", [[None], [BAD], [SHORT, None, BAD]])
def test_startup_fails_if_no_key_file_decrypts_the_stored_secrets(earlier_store, copies):
    """Recording its fingerprint would make the loss permanent while the right file may still be found."""

    async def story(control, directories):
        revision = await control.revision()
        with pytest.raises(StartupError, match="no intact copy") as refusal:
            await open_store_key(control, directories)
        assert all(str(directory / "store-key") in str(refusal.value) for directory in directories)
        assert BAD.hex() not in str(refusal.value)
        assert await control.revision() == revision
        assert [(d / "store-key").exists() for d in directories] == [c is not None for c in copies]

    earlier_store(story, copies, [GOOD])


def test_secrets_become_decryptable_again_if_the_lost_key_file_reappears_after_a_key_reset(
    earlier_store,
):
    """A reset deactivates the access keys and destroys nothing."""

    async def story(control, directories):
        (directories[0] / RESET_FILE).touch()
        new = await open_store_key(control, directories)
        (directories[1] / "store-key").write_text(GOOD.hex())
        assert await open_store_key(control, directories) == new
        assert await secret_of(control, "user0", bytes.fromhex(new.reveal())) == "of user0"

    earlier_store(story, [None, None], [GOOD])


def test_startup_on_full_drives_succeeds_without_recording_the_key_fingerprint(
    earlier_store, monkeypatch
):
    """It has to serve deletes to get space back."""

    async def full(*_arguments, **_options):
        raise StorageFull

    async def story(control, directories):
        monkeypatch.setattr(control, "put", full)
        assert (await open_store_key(control, directories)).reveal() == GOOD.hex()

    earlier_store(story, [GOOD], [GOOD])
