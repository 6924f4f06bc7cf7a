"""MinIO's server settings in a takeover: which are carried over, which stop the import, and which differ afterwards. Blocks.

A *stored* setting is one that `mc admin config set` has written to MinIO's drives. It has the name of its `MINIO_*` variable.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.config.minio.classification import Effect, rule_for
from objstore.config.minio.variables import SWITCHES, MinioVariables
from objstore.config.volumes import volume_of
from objstore.drive_management.minio_notes import SETTINGS
from objstore.importer.options import MinioDrives, Secrets
from objstore.importer.records import ItemError
from objstore.minio_takeover.state import NEEDS_IMPORT, read_state
from objstore.model.errors import ObjstoreError
from objstore.model.startup import StartupError
from objstore.model.stored_form import CompressionSetting

__all__ = ["MinioSettings", "carried_settings"]

_RESTRICTIONS: Final = (Effect.RESTRICTING, Effect.PROTECTING)
"""The classes of settings with which MinIO restricts access or protects data in a way that objstore cannot."""


def carried_settings(directories: Sequence[Path]) -> dict[str, str]:
    """Return those of MinIO's stored settings that a start applies, by the names of their variables.

    They come from MinIO's drives until the import has finished, and afterwards from the copy that the import has made.
    """
    with suppress(OSError, ObjstoreError):  # The start reports these errors.
        state, _ = read_state(directories)
        if state in NEEDS_IMPORT:
            volumes = [volume_of(directory) for directory in directories]
            return MinioSettings(volumes).carried()
    return SETTINGS.read(directories)


class MinioSettings:
    """The settings that are stored on MinIO's drives, together with this process's `MINIO_*` variables, which override them."""

    def __init__(self, volumes: Sequence[Path]) -> None:
        from objstore.importer.minio import installation, settings  # noqa: PLC0415 - most starts need neither

        self._stored: Mapping[str, str] = {}
        with suppress(ItemError, StartupError):  # The import fails for the same reason.
            drives = MinioDrives(tuple(volumes), Secrets.from_environment())
            files = installation.open_installation(drives)
            self._stored = settings.stored_settings(files, MinioVariables(os.environ))
        self._variables = MinioVariables(os.environ, self._stored)

    def carried(self) -> dict[str, str]:
        """Return the stored settings that objstore applies at each start.

        Compression is not among them. It becomes the store's own default instead, which commands can change.
        """
        return {
            name: value
            for name, value in self._stored.items()
            if rule_for(name).effect is Effect.CARRIED and not name.startswith("MINIO_COMPRESS")
        }

    def compression(self) -> CompressionSetting:
        """Return MinIO's compression setting, which the import makes the default of the new store.

        Older MinIO releases named the variables `MINIO_COMPRESS*`. Only the import reads those, and they override the stored
        setting.
        """
        is_enabled = self._is_switched_on(
            "MINIO_COMPRESSION_ENABLE", old_variables=("MINIO_COMPRESS_ENABLE", "MINIO_COMPRESS")
        )
        allows_encrypted = self._is_switched_on(
            "MINIO_COMPRESSION_ALLOW_ENCRYPTION", old_variables=("MINIO_COMPRESS_ALLOW_ENCRYPTION",)
        )
        return CompressionSetting(is_enabled=is_enabled, allows_encrypted=allows_encrypted)

    def _is_switched_on(self, stored_name: str, *, old_variables: Sequence[str]) -> bool:
        """Return whether a switch is on: by one of its old variables if one is set, and otherwise by its stored setting."""
        value = self._variables.text(*old_variables) or self._stored.get(stored_name, "")
        return SWITCHES.get(value.lower(), False)

    def require_no_restrictions(self) -> None:
        """Raise `StartupError` if MinIO has a restriction that objstore cannot keep, and the operator has not switched it off."""
        causes = []
        switches = []
        for name, rule in self._variables.in_effect().items():
            if rule.effect in _RESTRICTIONS:
                causes.append(f"a restriction of MinIO cannot be kept: {self._describe(name)}")
                # The rule's first default is a value that switches the restriction off.
                switches.append(f"{name}={rule.defaults[0]}")
        if causes:
            raise StartupError(
                *causes,
                next_step="go back to MinIO, whose files are unchanged. "
                f"To serve without these restrictions, set {' '.join(switches)}",
            )

    def differences(self) -> list[str]:
        """Describe each setting or variable that objstore treats differently from MinIO, once."""
        rules = self._variables.in_effect()
        lines = self.not_applied(self._stored)
        lines += [self._describe(name) for name, rule in rules.items() if rule.note]
        return list(dict.fromkeys(lines))

    def not_applied(self, applied: Mapping[str, str]) -> list[str]:
        """Describe the stored settings of MinIO that the server does not follow, given the values in `applied`.

        These are all restrictions, and each setting that has another value in `applied` and that no variable overrides.
        """
        lines = [
            self._describe(name) for name in self._stored if rule_for(name).effect in _RESTRICTIONS
        ]
        variable_names = MinioVariables(os.environ).names()
        changed_names = [
            name
            for name, value in self.carried().items()
            if name not in variable_names and applied.get(name) != value
        ]
        if changed_names:
            lines.append(
                f"MinIO has stored other values for {', '.join(changed_names)}; set these variables to keep them"
            )
        return lines

    def _describe(self, name: str) -> str:
        """Return a line that names a stored setting or a variable as the operator knows it, and says what differs."""
        subject = name
        if name in self._stored:
            subject = f"the stored setting {name.removeprefix('MINIO_').lower()}"
        return f"{subject}: {rule_for(name).note}"
