"""Builds and tests the files of a release, and puts them into dist/VERSION/ (`make release`). It publishes nothing.

The source archive is made from the last commit, and all other files from that archive, which shows that it is complete.
The directory gets its name only after the last step.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import dependencies
import smoke
from refusals import SetupError

from tests import needs
from tests.compatibility.released import RELEASES
from tests.deploy import containers
from tools.full_run import record

ROOT = Path(__file__).resolve().parent.parent
DEBIAN_RELEASES = ("12", "13")
"""A package works with the Python of only one Debian release."""
UPGRADE_TESTS = (
    "tests/compatibility/test_standalone_upgrade.py",
    "tests/compatibility/test_upgrade_guide.py",
    "tests/compatibility/test_rolling_upgrade.py",
)
VERSION = r'__version__ = "(.+)"'
VERSION_COPIES = (
    ("CHANGELOG.md", r"(?m)^## (.+)"),
    ("deploy/helm/objstore/Chart.yaml", r"(?m)^version: (.+)"),
    ("deploy/helm/objstore/Chart.yaml", r"(?m)^appVersion: (.+)"),
)


def run(*command: str | Path, cwd: Path = ROOT, **variables: str) -> None:
    subprocess.run(command, cwd=cwd, env=os.environ | variables, check=True)


def git(root: Path, *arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=root, text=True).strip()


def first_match(path: Path, pattern: str) -> str:
    found = re.search(pattern, path.read_text(encoding="utf-8"))
    return found[1] if found else "nothing"


def public_names(root: Path) -> tuple[str, str]:
    """Return the project's URL, which may be empty, and the name of its image."""
    settings = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))
    url = settings["project"].get("urls", {}).get("Repository", "")
    return url, settings["tool"]["objstore"]["image"]


def write_names(chart: Path, url: str, image: str) -> None:
    """Put the public names into a copy of the chart. That of the checkout keeps the image that `make image` builds."""
    values = chart / "values.yaml"
    text = values.read_text(encoding="utf-8")
    text = text.replace("  repository: objstore\n", f"  repository: {image}\n")
    values.write_text(text, encoding="utf-8")
    if url:
        with (chart / "Chart.yaml").open("a", encoding="utf-8") as file:
            file.write(f"home: {json.dumps(url)}\n")


def source_problems(root: Path, version: str) -> Iterator[str]:
    """Yield the reasons why this checkout cannot be released as `version`. It needs no tag, but a tag must match."""
    if changed := git(root, "status", "--porcelain", "--untracked-files=normal").splitlines():
        yield f"the tree has uncommitted changes, such as `{changed[0].strip()}`: commit or remove them"
    for path, pattern in VERSION_COPIES:
        if (found := first_match(root / path, pattern)) != version:
            yield f"{path} names {found}, but objstore/__init__.py names {version}"
    tag, tags_here = f"v{version}", git(root, "tag", "--points-at", "HEAD").split()
    for other in tags_here:
        if re.match(r"v?\d", other) and other != tag:
            yield f"this commit has the tag {other}, but its version needs {tag}"
    if git(root, "tag", "--list", tag) and tag not in tags_here:
        yield f"the tag {tag} is on another commit: check it out, or raise the version"
    if (root / "dist" / version).exists():
        yield f"dist/{version} exists: move or delete it"


def machine_problems(engine: str, *, has_registry: bool) -> Iterator[str]:
    """Yield the prerequisites that this machine lacks."""
    for name in ("release", "etcd", "helm", *(() if has_registry else ("containers",))):
        if cause := needs.why_not(name):
            yield f"needed for {cause}"
    if not shutil.which(engine):
        yield f"{engine} was not found: install Podman or Docker"
    elif cause := failure_of(engine, "info"):
        yield f"`{engine} info` fails: {cause}"
    elif has_registry:
        for image in map(registry_image, DEBIAN_RELEASES):
            if cause := failure_of(engine, "pull", image):
                yield (
                    f"{image} cannot be pulled: {cause}\n"
                    "    To build on Debian's packages instead, run as root: make release ARGS=--no-registry"
                )
                return


def failure_of(*command: str) -> str:
    """Run a command. Return its last line of errors if it fails, and otherwise an empty string."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return (done.stderr.strip() or "no message").splitlines()[-1] if done.returncode else ""


def registry_image(debian: str) -> str:
    return f"docker.io/library/debian:{debian}-slim"


@contextmanager
def published(directory: Path) -> Iterator[Path]:
    """Yield a hidden directory. On success it gets `SHA256SUMS` and becomes `directory`; otherwise it is deleted."""
    directory.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".incomplete-", dir=directory.parent) as parent:
        staged = Path(parent, "files")
        staged.mkdir()
        yield staged
        lines = []
        for path in sorted(staged.iterdir()):
            with path.open("rb") as file:
                lines.append(f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}\n")
        (staged / "SHA256SUMS").write_text("".join(lines), encoding="utf-8")
        staged.rename(directory)


class Release:
    """The steps of a release. Their docstrings are the progress messages."""

    def __init__(
        self, version: str, engine: str, work: Path, output: Path, *, has_registry: bool
    ) -> None:
        self.version, self.engine, self.has_registry = version, engine, has_registry
        self.work, self.output = work, output
        self.commit = git(ROOT, "rev-parse", "HEAD")
        self.url, self.image_name = public_names(ROOT)
        self.name = f"objstore-{version}"
        self.source = work / self.name
        self.wheel = output / f"{self.name}-py3-none-any.whl"

    def build(self) -> None:
        steps = (self.archives, self.installation, self.upgrade)
        steps += (self.image, self.packages, self.chart, self.dependency_list)
        started = time.monotonic()
        for number, step in enumerate(steps, 1):
            elapsed_s = time.monotonic() - started
            print(f"release: [{number}/{len(steps)}, {elapsed_s:.0f} s] {step.__doc__}", flush=True)
            step()
        # The tests ran from the checkout.
        if git(ROOT, "rev-parse", "HEAD") != self.commit or git(ROOT, "status", "--porcelain"):
            raise SetupError("the checkout changed during the build")

    def archives(self) -> None:
        """Building the source archive, and both wheels from it."""
        run("git", "archive", "--prefix=commit/", f"--output={self.work}/commit.tar", self.commit)
        run("tar", "-xf", "commit.tar", cwd=self.work)
        options = ("--no-isolation", "--outdir", self.output)
        run(sys.executable, "-m", "build", *options, "commit", cwd=self.work)
        run("tar", "-xf", self.output / f"{self.name}.tar.gz", cwd=self.work)
        run(sys.executable, "-m", "build", "--wheel", *options, "deploy/plugin", cwd=self.source)

    def installation(self) -> None:
        """Installing the wheel, and serving with it."""
        smoke.try_out(self.wheel, sys.executable, has_oldest=False)

    def upgrade(self) -> None:
        """Upgrading standalone stores and a cluster from the last release to the wheel, and rolling them back."""
        smoke.install(self.wheel, self.work / "venv", sys.executable, has_oldest=False)
        (installed,) = self.work.glob("venv/lib/*/site-packages")
        # With CI, a skipped test fails.
        variables = {"OBJSTORE_CANDIDATE": str(installed), "CI": "true", "PYTEST_ADDOPTS": ""}
        run(sys.executable, "-m", "pytest", "-v", "-k", RELEASES[-1], *UPGRADE_TESTS, **variables)

    def image(self) -> None:
        """Building the container image, and serving with it."""
        tag = f"{self.image_name}:{self.version}"
        labels = [f"--label=org.opencontainers.image.source={self.url}"] if self.url else []
        self._build_with_engine("image", containers.RELEASE, "--tag", tag, *labels)
        inspect = [self.engine, "image", "inspect", "--format={{.Architecture}}", tag]
        architecture = subprocess.check_output(inspect, text=True).strip()
        # Not compressed, because Debian 12's Podman fails to load it with gzip.
        archive = self.output / f"{self.name}-image-{architecture}.tar"
        run(self.engine, "save", "--output", archive, tag)
        run(self.engine, "load", "--input", archive)
        run(sys.executable, ROOT / "tools/image_smoke.py", self.engine, tag)

    def packages(self) -> None:
        """Building the Debian packages."""
        for debian in DEBIAN_RELEASES:
            self._build_with_engine("deb", debian, "--output", self.work)
            (package,) = self.work.glob(f"objstore_{self.version}-*+debian{debian}_*.deb")
            shutil.move(package, self.output)

    def chart(self) -> None:
        """Packaging the Helm chart."""
        chart = self.source / "deploy/helm/objstore"
        write_names(chart, self.url, self.image_name)
        run(needs.program("helm"), "package", chart, "--destination", self.output)

    def dependency_list(self) -> None:
        """Listing the dependencies."""
        document = dependencies.bill_of_materials(self.source, self.version)
        (self.output / f"{self.name}.cdx.json").write_text(document, encoding="utf-8")

    def _build_with_engine(self, target: str, debian: str, *options: str | Path) -> None:
        if self.has_registry:
            options += ("--base", registry_image(debian))
        else:
            options += ("--base", containers.base_archive(debian), "--network=host")
        script = self.source / "deploy/image/build.py"
        run(sys.executable, script, target, "--engine", self.engine, *options)


def release(engine: str | None, *, has_registry: bool) -> None:
    if not shutil.which("git") or not (ROOT / ".git").exists():
        raise SetupError("a release needs Git and a clone of the repository")
    if not has_registry:
        os.environ.update(containers.environment())
    engine = engine or ("docker" if has_registry and not shutil.which("podman") else "podman")
    version = first_match(ROOT / "objstore/__init__.py", VERSION)
    print(f"release: checking the checkout and the prerequisites for {version}", flush=True)
    full_run = record.read(ROOT)
    problems = [*source_problems(ROOT, version), *record.problems(ROOT, full_run)]
    if problems := problems or [*machine_problems(engine, has_registry=has_registry)]:
        raise SetupError("cannot start:" + "".join(f"\n  - {problem}" for problem in problems))
    directory = ROOT / "dist" / version
    with tempfile.TemporaryDirectory() as work, published(directory) as output:
        steps = Release(version, engine, Path(work), output, has_registry=has_registry)
        steps.build()
        record.save(full_run, output / f"{steps.name}-full-run.json")
    for path in sorted(directory.iterdir()):
        print(f"{path.stat().st_size:>13,}  {path.relative_to(ROOT)}")
    print(record.report(full_run["parts"]))
    print(f"release: {version} is built from commit {steps.commit}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="make release", description=__doc__.splitlines()[0])
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--engine", help="default: podman if it is installed, else docker")
    choice.add_argument(
        "--no-registry",
        action="store_true",
        help="use the Podman storage and the Debian root filesystems of the deployment tests; needs root",
    )
    chosen = parser.parse_args()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        release(chosen.engine, has_registry=not chosen.no_registry)
    except (SetupError, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"release: FAILED: {error}")
    except KeyboardInterrupt:
        sys.exit("release: interrupted")


if __name__ == "__main__":
    main()
