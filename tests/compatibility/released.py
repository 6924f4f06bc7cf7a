"""Access to the samples that earlier releases generated."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

RELEASES = ("fadf873", "d37f80e8", "a852f77c", "901fdc7c", "a60ea06e", "776c96fe")
"""The commits that have a directory in `tests/samples/`, oldest first."""
SAMPLES = Path(__file__).parents[1] / "samples" / "fadf873"
CANDIDATE = Path(os.environ.get("OBJSTORE_CANDIDATE") or Path(__file__).parents[2]).resolve()
"""The directory with the `objstore` package that the upgrade tests upgrade to. `make release` names the installed wheel."""


def sample_path(name: str, commit: str) -> Path:
    return SAMPLES.with_name(commit) / name


@cache
def load_sample(name: str, commit: str = RELEASES[0]) -> Any:
    """Return the contents of a JSON sample."""
    return json.loads(sample_path(name, commit).read_text(encoding="utf-8"))


def section_of_all(name: str, section: str) -> dict[str, Any]:
    """Return the entries of one section of a sample from all releases. Their keys are `COMMIT:KEY`."""
    return {
        f"{commit}:{key}": value
        for commit in RELEASES
        for key, value in load_sample(name, commit)[section].items()
    }


def dump_sample(path: Path, sections: dict[str, dict[str, Any]]) -> None:
    """Write a JSON sample with one entry per line, so that it can be searched and compared."""
    blocks = (
        f"{json.dumps(name)}: {{\n"
        + ",\n".join(f"  {json.dumps(key)}: {json.dumps(rows[key])}" for key in sorted(rows))
        + "\n}"
        for name, rows in sections.items()
    )
    path.write_text("{\n" + ",\n".join(blocks) + "\n}\n", encoding="utf-8")


def differences(released: Any, current: Any, path: str = "") -> Iterator[str]:
    """Yield each part of `released` that `current` lacks or changes. Maps may gain keys, and lists may grow at the end."""
    if isinstance(released, dict) and isinstance(current, dict):
        for key, value in released.items():
            if key in current:
                yield from differences(value, current[key], f"{path}/{key}")
            else:
                yield f"{path}/{key} is missing"
    elif isinstance(released, list) and isinstance(current, list) and len(current) >= len(released):
        for index, value in enumerate(released):
            yield from differences(value, current[index], f"{path}/{index}")
    elif type(released) is not type(current) or released != current:
        yield f"{path} was {released!r} and is now {current!r}"
