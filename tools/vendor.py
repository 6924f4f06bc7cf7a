"""Brings the one library of the web console into the tree: readable sources, as its makers publish them.

    python3 tools/vendor.py           writes objstore/console/web/vendor/
    python3 tools/vendor.py --check   says whether that folder is what this would write

npm fetches the archive and the hash below decides whether it is the right one. Browsers want the full path of a module where a
bundler does not, so imports are completed; nothing else changes.
"""

from __future__ import annotations

import base64
import filecmp
import hashlib
import posixpath
import re
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

VENDOR = Path(__file__).resolve().parent.parent / "objstore" / "console" / "web" / "vendor"
NAME, VERSION = "preact", "11.3.0"
SHA512 = "wVrk8JgYg6prRFvdGssPI+ZDFNKc5sAlihtovQ/9ZiLYgqctQMGCzlXuPUeYuAO7WwjTPLhvsrD+xMrHZqdKfg=="
WANTED = re.compile(r"package/(LICENSE|(?:src|hooks/src)/[\w/-]+\.(?:js|d\.ts))")
IMPORT = re.compile(r"""(from |import\()(['"])(\.{1,2}(?:/[\w./-]*)?|preact)\2""")
README = f"""# Libraries of others

| Library | Version | Licence | sha512 of the archive on npm |
|---|---|---|---|
| {NAME} | {VERSION} | MIT, `{NAME}/LICENSE` | `{SHA512}` |

Written by `make vendor`: do not edit. The types (`*.d.ts`) serve the check of types and are not in the wheel.
"""


def main(arguments: list[str]) -> int:
    """Write the folder, or compare it."""
    with tempfile.TemporaryDirectory(prefix="objstore-vendor-") as name:
        fresh = Path(name) / "vendor"
        write(fresh, fetched(Path(name)))
        if arguments != ["--check"]:
            for path in files_of(fresh):
                (VENDOR / path).parent.mkdir(parents=True, exist_ok=True)
                (VENDOR / path).write_bytes((fresh / path).read_bytes())
        stale = sorted(files_of(VENDOR) ^ files_of(fresh))
        common = sorted(files_of(VENDOR) & files_of(fresh))
        different = filecmp.cmpfiles(VENDOR, fresh, common, shallow=False)[1]
    if stale or different:
        print(f"vendor: these are not the published sources: {' '.join(stale + different)}")
        return 1
    return 0


def files_of(folder: Path) -> set[str]:
    """Return the relative paths of all files below a folder."""
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()}


def fetched(folder: Path) -> Path:
    """Return the archive from npm, after a look at its hash."""
    command = ["npm", "pack", f"{NAME}@{VERSION}", "--silent"]
    subprocess.run(command, cwd=folder, check=True, stdout=subprocess.DEVNULL, timeout=300)
    archive = folder / f"{NAME}-{VERSION}.tgz"
    found = base64.b64encode(hashlib.sha512(archive.read_bytes()).digest()).decode()
    if found != SHA512:
        sys.exit(f"vendor: the archive of {NAME} {VERSION} has the sha512 {found}, not {SHA512}")
    return archive


def write(folder: Path, archive: Path) -> None:
    """Unpack what is wanted, with complete imports."""
    with tarfile.open(archive) as members:
        texts = {
            member.name.removeprefix("package/"): members.extractfile(member).read().decode()
            for member in members
            if WANTED.fullmatch(member.name) and member.isfile()
        }
    for path, text in texts.items():
        target = folder / NAME / path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(complete(path, text, set(texts)), encoding="utf-8")
    (folder / "README.md").write_text(README, encoding="utf-8")


def complete(path: str, text: str, known: set[str]) -> str:
    """Return a module whose imports name files."""
    here = posixpath.dirname(path)

    def named(match: re.Match[str]) -> str:
        target = "src/index" if match[3] == NAME else posixpath.normpath(f"{here}/{match[3]}")
        if match[3] != NAME and f"{target}.js" not in known and f"{target}.d.ts" not in known:
            target += "/index"
        relative = posixpath.relpath(target, here)
        dotted = relative if relative.startswith(".") else f"./{relative}"
        return f"{match[1]}{match[2]}{dotted}.js{match[2]}"

    return IMPORT.sub(named, text)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
