"""The refusals of `make release`, and its output directory. The complete run takes minutes and is not part of CI."""

from __future__ import annotations

import os
import shutil
import subprocess

import pytest
import yaml

from tests.needs import ROOT, require

FILES = {
    "CHANGELOG.md": "# Changelog\n\n## 1.1.0\n\n## 1.0.0\n",
    "deploy/helm/objstore/Chart.yaml": "version: 1.1.0\nappVersion: 1.1.0\n",
    ".gitignore": "dist/\n",
}
COMMIT = "git add . && git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m change"


@pytest.fixture
def release():
    import release

    return release


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ("true", ""),
        ("git tag v1.1.0", ""),
        ("touch new.py", "uncommitted changes"),
        ("echo >> CHANGELOG.md", "uncommitted changes"),
        (f"echo '## Unreleased' > CHANGELOG.md && {COMMIT}", "CHANGELOG.md names Unreleased"),
        ("git tag v1.2.0", "has the tag v1.2.0"),
        (f"git tag v1.1.0 && {COMMIT}", "on another commit"),
        ("mkdir -p dist/1.1.0", "dist/1.1.0 exists"),
    ],
)
def test_checkout_must_be_clean_and_name_one_version(
    release, tmp_path, monkeypatch, change, problem
):
    require("git")
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)  # In a Git hook, they name the real repository.
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    subprocess.run(["sh", "-c", f"git init -q && {COMMIT} && {change}"], cwd=tmp_path, check=True)
    problems = list(release.source_problems(tmp_path, "1.1.0"))
    assert [problem in found for found in problems] == [True] * bool(problem)


def test_version_patterns_match_the_files_of_this_checkout(release):
    from objstore import __version__

    assert release.first_match(ROOT / "objstore/__init__.py", release.VERSION) == __version__
    for path, pattern in release.VERSION_COPIES:
        assert release.first_match(ROOT / path, pattern) in {__version__, "Unreleased"}


def test_chart_gets_the_public_names(release, tmp_path):
    url, image = "https://example.com/objstore", "example.com/team/objstore"
    (tmp_path / "pyproject.toml").write_text(
        f'[project.urls]\nRepository = "{url}"\n[tool.objstore]\nimage = "{image}"\n'
    )
    chart = shutil.copytree(ROOT / "deploy/helm/objstore", tmp_path / "chart")
    release.write_names(chart, *release.public_names(tmp_path))
    assert yaml.safe_load((chart / "Chart.yaml").read_text())["home"] == url
    assert yaml.safe_load((chart / "values.yaml").read_text())["image"]["repository"] == image
    assert release.public_names(ROOT)[1]


def test_directory_appears_with_checksums_only_after_the_last_step(release, tmp_path):
    directory = tmp_path / "1.1.0"
    with release.published(directory) as staged:
        (staged / "file").write_bytes(b"abc")
        assert not directory.exists()
    assert list(tmp_path.iterdir()) == [directory]
    digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
    assert (directory / "SHA256SUMS").read_text() == f"{digest}  file\n"


@pytest.mark.parametrize("failure", [OSError, KeyboardInterrupt])
def test_failed_step_leaves_nothing(release, tmp_path, failure):
    def build():
        with release.published(tmp_path / "1.1.0") as staged:
            (staged / "file").touch()
            raise failure

    with pytest.raises(failure):
        build()
    assert list(tmp_path.iterdir()) == []
