"""The inputs of a build suit Docker's legacy builder, and a clone made on Windows. No container engine is needed."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path, PurePosixPath

import pytest

from tests.needs import ROOT, require

CONTAINERFILE = (ROOT / "deploy/image/Containerfile").read_text()
INSTRUCTIONS = re.findall(r"(?m)^([A-Z]+) (.*)", CONTAINERFILE.replace("\\\n", " "))
INDEX = "https://builder:index-password@packages.invalid/simple"
LEGACY_DOCKER = """\
import json, os, pathlib, sys
command, *words = sys.argv[1:]
if os.environ.get("DOCKER_BUILDKIT") == "1":
    sys.exit("the buildx component is missing")
if unknown := {"--secret", "--output", "--format", "--load"} & {word.split("=")[0] for word in words}:
    sys.exit(f"unknown flags: {unknown}")
call = {"words": [command, *words]}
if command == "build":
    call["pip"] = {file.name: file.read_text() for file in pathlib.Path(words[-1], "deploy/image/pip").iterdir()}
if command == "cp":
    pathlib.Path(words[-1], "objstore.deb").touch()
print(json.dumps(call), file=open(os.environ["CALLS"], "a"))
"""


def test_the_containerfile_uses_no_feature_of_buildkit() -> None:
    options = {
        (name, option)
        for name, rest in INSTRUCTIONS
        for option in re.findall(r"--([\w-]+)", re.match(r"(--\S+\s+)*", rest)[0])
    }
    assert options == {
        ("COPY", "from"),
        *(("HEALTHCHECK", one) for one in ("interval", "timeout", "start-period", "retries")),
    }
    assert not re.search(r"<<|# *syntax *=|(TARGET|BUILD)(PLATFORM|OS|ARCH|VARIANT)", CONTAINERFILE)
    assert not list((ROOT / "deploy/image").glob("*ignore"))


def test_no_result_is_based_on_a_stage_with_the_settings_of_pip() -> None:
    with_settings, stage = set(), None
    for name, rest in INSTRUCTIONS:
        if name == "FROM":
            base, _, stage = rest.split()
        if base in with_settings if name == "FROM" else "deploy/image/pip" in rest:
            with_settings.add(stage)
    assert stage == "image", "a build without --target makes the last stage"
    assert with_settings
    assert not with_settings & {"image", "deb"}


@pytest.mark.parametrize(
    ("target", "commands"), [("image", ["build"]), ("deb", ["build", "create", "cp", "rm", "rmi"])]
)
def test_docker_without_buildkit_builds_with_a_private_index(target, commands, tmp_path) -> None:
    (docker := tmp_path / "docker").write_text(f"#!{sys.executable}\n{LEGACY_DOCKER}")
    docker.chmod(0o755)
    (tmp_path / "ca.pem").write_text("certificates")
    variables = {"CALLS": str(tmp_path / "calls"), "PIP_CONFIG_FILE": os.devnull}
    variables |= {"PIP_INDEX_URL": INDEX, "PIP_CERT": str(tmp_path / "ca.pem")}
    command = [sys.executable, ROOT / "deploy/image/build.py", target, "--engine", docker]
    subprocess.run([*command, "--output", tmp_path / "dist"], env=variables, check=True)
    calls = [json.loads(line) for line in (tmp_path / "calls").read_text().splitlines()]
    assert [call["words"][0] for call in calls] == commands
    assert (tmp_path / "dist/objstore.deb").exists() == (target == "deb")
    words, pip = calls[0]["words"], calls[0]["pip"]
    assert INDEX in pip["pip.conf"]
    assert pip["ca"] == "certificates"
    assert "index-password" not in " ".join(words)
    assert not Path(words[-1]).exists()


@pytest.mark.parametrize("name", ["alerts.yml", "dashboard.json"])
def test_the_chart_has_copies_of_the_monitoring_files(name) -> None:
    is_equal = (ROOT / "deploy/monitoring" / name).read_bytes() == (
        ROOT / "deploy/helm/objstore/files" / name
    ).read_bytes()
    assert is_equal, "run `cp deploy/monitoring/* deploy/helm/objstore/files/`"


def git(*words: str, stdin: str | None = None) -> list[str]:
    command = ["git", "-c", "core.quotePath=false", *words]
    return subprocess.check_output(command, cwd=ROOT, input=stdin, text=True).splitlines()


@pytest.mark.system
def test_a_clone_on_windows_has_every_file_unchanged(tmp_path) -> None:
    require("release")
    entries = (line.split(None, 3) for line in git("ls-files", "--stage"))
    modes, hashes, _, names = zip(*entries, strict=True)
    assert "120000" not in modes, "Git for Windows creates no symbolic links"
    invalid = re.compile(r'(?i)(aux|con|nul|prn|com\d|lpt\d)(\..*)?|.*[<>:"|?*\\].*|.*[. ]')
    assert not [name for name in names if any(map(invalid.fullmatch, PurePosixPath(name).parts))]
    assert len({name.lower() for name in names}) == len(names)
    git("-c", "core.autocrlf=true", "checkout-index", "--all", f"--prefix={tmp_path}/")
    paths = "".join(f"{tmp_path / name}\n" for name in names)
    cloned = git("hash-object", "--no-filters", "--stdin-paths", stdin=paths)
    assert not [name for name, old, new in zip(names, hashes, cloned, strict=True) if old != new]
