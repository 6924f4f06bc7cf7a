"""Renders docs/settings.md from the table of settings; `make docs` writes it, a test compares it."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from pathlib import Path

from objstore.config.quantities import format_duration
from objstore.config.setting_table import MAXIMA, Kind, Scope, SettingRow
from objstore.config.settings import GROUP_TITLES, Secret, setting_rows

__all__ = ["settings_page"]

_OPENING = """\
# Settings

`make docs` generates this list of the settings of `objstore-node serve`. For `MINIO_*` variables, see
[Migrating from MinIO](migrating-from-minio.md).

Each heading is a TOML key. Below it are the setting's environment variable with its type, and its flag. A setting is
off or empty unless its entry gives a default. Flags override variables, and variables override the file (`--config FILE` or
`OBJSTORE_CONFIG`). An unknown name is an error, and so is a number outside its range. No number may be negative.

| Type | Format |
|---|---|
| `BYTES` | bytes, or with a unit: `64K`, `4MiB`, `10GB`. `K` and `KiB` are 1,024 bytes, and `KB` is 1,000 |
| `SECONDS` | seconds, or with a unit: `250ms`, `30s`, `1.5h`, `1h30m`, `7d` |
| `TEXT...`, `PATH...` | a TOML list, a comma-separated variable, or a repeated flag |

In a cluster, a setting may differ between nodes unless its entry says that they [must agree](cluster.md#settings).

Whitespace and quotes around a value are removed, but a quoted secret is an error. No shell expands values, so a directory name
with braces, `$`, `*` or quotes is accepted only if it exists. The file must be UTF-8, or UTF-16 with a byte order mark.

A secret can also be read from a file, for example with `OBJSTORE_ROOT_SECRET_KEY_FILE`. A table looks like this:

    [[accounts]]
    name = "alice"
    access_key = "ALICE"
    secret_key_file = "/run/secrets/alice"

"""


def settings_page() -> str:
    """Return the whole page."""
    return _OPENING + "\n".join(_sections())


def _sections() -> Iterator[str]:
    for group, rows in groupby(setting_rows(), key=lambda row: row.group):
        yield f"## {GROUP_TITLES[group]}\n"
        for row in rows:
            yield _entry(row)


def _entry(row: SettingRow) -> str:
    facts = [f"{_usage(row)}."]
    if default := _default(row):
        facts.append(f"Default: `{default}`.")
    if limits := _limits(row):
        facts.append(f"Range: {limits}.")
    if row.scope is Scope.SHARED:
        facts.append("Nodes must agree.")
    elif row.scope is not Scope.PER_NODE:
        facts.append(f"In a cluster: {row.scope.value}.")
    if row.renamed:
        former = ", ".join(f"`{name}`" for name in (row.name, row.env, row.flag) if name)
        facts.append(f"Aliases: {former}.")
    paragraphs = [f"### `{row.names[0]}`", " ".join(facts), row.meaning]
    if row.danger:
        paragraphs.append(f"**Caution:** {row.danger}")
    return "\n\n".join(paragraphs) + "\n"


def _usage(row: SettingRow) -> str:
    kind = "|".join(row.choices) or row.kind.value
    forms = [f"{row.envs[0]}={kind}" if row.env else f"[[{row.names[0]}]]"]
    if row.flag:
        forms.append(row.flags[0])
    elif row.kind is Kind.PATHS:
        forms.append("DIR...")
    return ", ".join(f"`{form}`" for form in forms)


def _limits(row: SettingRow) -> str:
    if row.limits is None:
        return ""
    least, most = row.limits
    if most < MAXIMA[row.kind]:
        return f"`{least}` to `{most}`"
    return f"at least `{least}`" if least else ""


def _default(row: SettingRow) -> str:
    value = row.default
    if value is False or value in (None, "", (), Secret("")):
        return ""
    if row.kind is Kind.FLAG:
        return "true"
    return format_duration(value) if row.kind is Kind.SECONDS else str(value)


if __name__ == "__main__":
    Path("docs/settings.md").write_text(settings_page(), encoding="utf-8")
