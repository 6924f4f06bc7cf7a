"""Access to the samples that the release fadf873 generated."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

SAMPLES = Path(__file__).parents[1] / "samples" / "fadf873"


def load_sample(name: str) -> Any:
    """Return the contents of a JSON sample."""
    return json.loads((SAMPLES / name).read_text(encoding="utf-8"))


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
