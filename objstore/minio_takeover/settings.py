"""MinIO's server settings in an in-place import: which are carried over, which stop it, and which differ. Blocks."""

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
from objstore.minio_takeover.state import State, read_state
from objstore.model.errors import ObjstoreError
from objstore.model.startup import StartupError
from objstore.model.stored_form import CompressionSetting

__all__ = ["MinioSettings", "carried_settings"]

_RESTRICTIONS: Final = (Effect.RESTRICTING, Effect.PROTECTING)


def carried_settings(directories: Sequence[Path]) -> dict[str, str]:
    """Return the stored settings for a start: from MinIO's drives until the import has finished, and then from its copy."""
    with suppress(OSError, ObjstoreError):  # The start reports it.
        if read_state(directories)[0] in (State.MINIO, State.IMPORTING):
            return MinioSettings([*map(volume_of, directories)]).carried()
    return SETTINGS.read(directories)


class MinioSettings:
    """The settings on MinIO's drives, under the variables of this process."""

    def __init__(self, volumes: Sequence[Path]) -> None:
        from objstore.importer.minio import installation, settings  # noqa: PLC0415 - most starts need neither

        self._stored: Mapping[str, str] = {}
        with suppress(ItemError, StartupError):  # The import fails for the same reason.
            drives = MinioDrives(tuple(volumes), Secrets.from_environment())
            files = installation.open_installation(drives)
            self._stored = settings.stored_settings(files, MinioVariables(os.environ))
        self._variables = MinioVariables(os.environ, self._stored)

    def carried(self) -> dict[str, str]:
        """Compression becomes the store's own default instead, which commands can change."""
        return {
            name: value
            for name, value in self._stored.items()
            if rule_for(name).effect is Effect.CARRIED and not name.startswith("MINIO_COMPRESS")
        }

    def compression(self) -> CompressionSetting:
        """Return the stored default, or that of the former variables, which a later start does not read."""

        def is_on(key: str, *more: str) -> bool:
            former = self._variables.text(f"MINIO_COMPRESS_{key}", *more)
            word = former or self._stored.get(f"MINIO_COMPRESSION_{key}", "")
            return SWITCHES.get(word.lower(), False)

        return CompressionSetting(is_on("ENABLE", "MINIO_COMPRESS"), is_on("ALLOW_ENCRYPTION"))

    def require_decided(self) -> None:
        """Raise `StartupError` for the restrictions that are still in effect."""
        rules = self._variables.in_effect().items()
        if found := {name: rule for name, rule in rules if rule.effect in _RESTRICTIONS}:
            switches = " ".join(f"{name}={rule.defaults[0]}" for name, rule in found.items())
            raise StartupError(
                *(
                    f"a restriction of MinIO cannot be kept: {self._describe(name)}"
                    for name in found
                ),
                next_step=f"go back to MinIO, whose files are unchanged. To serve without these restrictions, set {switches}",
            )

    def differences(self) -> list[str]:
        names = [name for name, rule in self._variables.in_effect().items() if rule.note]
        return [*dict.fromkeys([*self.lost(self._stored), *map(self._describe, names)])]

    def lost(self, carried: Mapping[str, str]) -> list[str]:
        """Describe the stored restrictions, and the stored settings that neither a variable nor `carried` provides."""
        lines = [
            self._describe(one) for one in self._stored if rule_for(one).effect in _RESTRICTIONS
        ]
        given = MinioVariables(os.environ).names()
        if names := [
            n for n, one in self.carried().items() if n not in given and carried.get(n) != one
        ]:
            lines.append(
                f"MinIO has stored other values for {', '.join(names)}; set these variables to keep them"
            )
        return lines

    def _describe(self, name: str) -> str:
        stored = f"the stored setting {name.removeprefix('MINIO_').lower()}"
        return f"{stored if name in self._stored else name}: {rule_for(name).note}"
