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

This page describes the settings of `objstore-node serve`. `make docs` generates it; do not edit it by hand. For `MINIO_*`
variables, see [Migrating from MinIO](migrating-from-minio.md).

Each setting has a TOML key, an environment variable and usually a flag. Flags override variables, and variables override the
file (`--config FILE` or `OBJSTORE_CONFIG`). An unknown name is an error, and so is a number outside its range. No number may be
negative.

| Type | Format |
|---|---|
| Size | bytes, or with a unit: `64K`, `4MiB`, `10GB`. `K` and `KiB` are 1,024 bytes, and `KB` is 1,000 |
| Duration | seconds, or with a unit: `250ms`, `30s`, `1.5h`, `1h30m`, `7d` |
| List | a TOML list, a comma-separated variable, or a repeated flag |

In a cluster, a setting may differ between nodes unless its entry says that they [must agree](cluster.md#settings).

Whitespace and quotes around a value are removed, but a quoted secret is an error. No shell expands values, so a directory name
with braces, `$`, `*` or quotes is accepted only if it exists. The file must be UTF-8, or UTF-16 with a byte order mark.

The root keys can also be read from files, for example with `root_secret_key_file` or `OBJSTORE_ROOT_SECRET_KEY_FILE`. Static
accounts can be defined only in the TOML file:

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
    names = [f"`{name}`" for name in row.envs[:1]]
    if row.flag:
        names.append(f"`{row.flags[0]}`")
    elif row.kind is Kind.PATHS:
        names.append("`DIR...`")
    kind = " or ".join(f"`{choice}`" for choice in row.choices) or row.kind.value
    lines = [f"### `{row.names[0]}`", "", row.meaning, ""]
    lines.append(f"- Type: {kind}. Default: {_default(row)}.")
    if limits := _limits(row):
        lines.append(f"- Range: {limits}.")
    if row.scope is Scope.SHARED:
        lines.append("- All nodes must agree.")
    elif row.scope is not Scope.PER_NODE:
        lines.append(f"- In a cluster: {row.scope.value}.")
    if names:
        lines.append(f"- Set with: {', '.join(names)}.")
    if row.renamed:
        former = ", ".join(f"`{name}`" for name in (row.name, row.env, row.flag) if name)
        lines.append(f"- Aliases: {former}.")
    if row.danger:
        lines.append(f"- Caution: {row.danger}")
    return "\n".join([*lines, ""])


def _limits(row: SettingRow) -> str:
    if row.limits is None:
        return ""
    least, most = row.limits
    if most < MAXIMA[row.kind]:
        return f"`{least}` to `{most}`"
    return f"at least `{least}`" if least else ""


def _default(row: SettingRow) -> str:
    value = row.default
    if value in (None, "", (), Secret("")):
        return "none"
    if row.kind is Kind.FLAG:
        return f"`{str(value).lower()}`"
    if row.kind is Kind.SECONDS:
        return f"`{format_duration(value)}`"
    return f"`{value}`"


if __name__ == "__main__":
    Path("docs/settings.md").write_text(settings_page(), encoding="utf-8")
