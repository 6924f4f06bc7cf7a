"""The statement of which master keys a backup contains, and what else its encrypted objects need."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

from objstore.cluster.control.reader import ControlReader
from objstore.encryption.key_ring import VERSIONS, decode_version
from objstore.encryption.key_service import NAMES, decode_key
from objstore.integrity.store_reader import read_layout
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.errors import ObjstoreError

__all__ = ["master_key_notes"]


def master_key_notes(directories: Sequence[Path]) -> Iterator[str]:
    """Yield sentences about the directories of a backup or a restored store; none if it has no master keys. Blocks."""
    layout = read_layout(directories)
    if layout is None:
        return
    errors: list[Exception] = []
    copies = (directory / layout.control_file.name for directory in directories)
    for path in dict.fromkeys([layout.control_file, *filter(Path.exists, copies)]):
        try:
            notes = list(_notes(path))
        except (ObjstoreError, *READ_ERRORS) as error:
            errors.append(error)
            continue
        if errors:
            yield f"One copy of the master keys in the backup is damaged ({errors[0]}). The copy in {path.parent} is readable."
        yield from notes
        return
    yield f"The master keys in the backup cannot be read: {errors[0]}"


def _notes(control_file: Path) -> Iterator[str]:
    with closing(ControlReader(control_file)) as reader:
        versions = [decode_version(one.value) for one in reader.list(VERSIONS, after="", limit=0)]
        keys = [decode_key(one.value) for one in reader.list(NAMES, after="", limit=0)]
    for seal in sorted({version.seal for version in versions}):
        if seal:
            yield (
                f"The master keys in the backup are encrypted with the secret key that has the fingerprint {seal.hex()}. "
                "That key is not in the backup: a restored store needs it as kms_secret_key_file."
            )
        else:
            yield "The backup contains master keys in plaintext: anyone who can read it can decrypt the objects that use them."
    if names := [key.name for key in keys if key.vault_check]:
        yield (
            f"These master keys are in Vault, not in the backup: {', '.join(names)}. "
            "A restored store needs vault_address and its credentials."
        )
