"""When an environment is made, and that it belongs to the checkout around it, wherever that is."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path
from typing import ClassVar

import pytest

ROOT = Path(__file__).parents[3]


class RecordedUv:
    """Writes what uv would leave behind, and records the commands."""

    commands: ClassVar[list[tuple[str, ...]]] = []

    def run(self, _what, *arguments) -> None:
        self.commands.append(arguments)
        if arguments[0] == "venv":
            packages = Path(arguments[-1], "lib", "python3", "site-packages")
            packages.mkdir(parents=True, exist_ok=True)
            (packages / "_objstore.pth").write_text("/first/checkout", encoding="ascii")
            python = Path(arguments[-1], "bin", "python")
            python.parent.mkdir(exist_ok=True)
            python.symlink_to(arguments[-2])  # fails where something was left, as uv does
            Path(arguments[-1], "pyvenv.cfg").touch()


@pytest.fixture
def checkout(tmp_path, monkeypatch) -> Path:
    """A checkout with locks and a recorded uv."""
    import environments
    import uv_program

    (tmp_path / "requirements").mkdir()
    for name in ("clients", "otel", "build"):
        (tmp_path / "requirements" / f"{name}.lock").touch()
    (tmp_path / "requirements" / "dev.lock").write_text("boto3==1\nmypy==2\n", encoding="ascii")
    (tmp_path / "pyproject.toml").write_text("[project]\n[tool]\n", encoding="ascii")
    (tmp_path / ".python-version").write_text("3.99\n", encoding="ascii")
    (tmp_path / "objstore").mkdir()
    monkeypatch.setattr(environments, "ROOT", tmp_path)
    monkeypatch.setattr(uv_program, "Uv", RecordedUv)
    monkeypatch.setattr(RecordedUv, "commands", [])
    return tmp_path


def test_an_environment_is_made_once_and_again_when_its_lock_changes(checkout) -> None:
    """`make run` is called many times a day; a changed lock must never be missed."""
    import environments

    environments.make_environment("clients")
    assert [command[0] for command in RecordedUv.commands] == ["venv", "pip"]
    (checkout / "pyproject.toml").write_text("[project]\n[tool.x]\n", encoding="ascii")
    environments.make_environment("clients")
    assert len(RecordedUv.commands) == 2
    (checkout / "requirements" / "clients.lock").write_text("a==2", encoding="ascii")
    environments.make_environment("clients")
    assert len(RecordedUv.commands) == 4


def test_development_packages_are_added_without_disturbing_a_running_server(checkout) -> None:
    import environments

    installed = checkout / ".venv/requirements.txt"
    environments.make_environment("serve")
    assert installed.read_text() == "boto3==1\n"
    (in_use := checkout / ".venv/in-use").touch()
    environments.make_environment("dev")
    assert installed.read_text() == "boto3==1\nmypy==2\n"
    assert in_use.exists()
    RecordedUv.commands.clear()
    environments.make_environment("serve")
    assert RecordedUv.commands == []


def test_the_packages_for_serving_are_complete_and_hashed() -> None:
    import environments

    entries = environments._entries(environments.requirements("serve"))
    names = {name for name, _ in entries}
    assert {"boto3", "hatchling", "ldap3", "uvicorn"} <= names
    assert not names & {"argon2-cffi-bindings", "pyiceberg", "pytest"}
    assert all("--hash=sha256:" in entry for _, entry in entries)
    for name, entry in environments._entries(environments.requirements("dev")):
        users = set(re.findall(r"(?m)^ +#(?: via)? +([\w-]+)$", entry))
        is_for_windows = "win32" in entry.partition("\n")[0]
        assert name in names or is_for_windows or not users & names, f"{users} need {name}"


def test_activated_environment_is_rebuilt_with_its_base_interpreter(checkout, monkeypatch) -> None:
    """`python3` is then inside the environment, which the rebuild deletes first."""
    import environments

    environments.make_environment("clients")
    python, base = checkout / ".venv-clients/bin/python", Path(sys.executable).resolve()
    monkeypatch.setattr(sys, "executable", str(python))
    (checkout / "requirements" / "clients.lock").write_text("a==2", encoding="ascii")
    environments.make_environment("clients")
    assert python.readlink() == base


def test_an_interrupted_set_up_starts_again(checkout, monkeypatch) -> None:
    """Half an environment has a Python that starts, and lacks packages."""
    import environments

    environments.make_environment("clients")
    (checkout / "requirements" / "clients.lock").write_text("a==2", encoding="ascii")

    def interrupt(_uv, folder, *_) -> None:
        (folder / "pyvenv.cfg").unlink()
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(environments, "build", interrupt)
        with pytest.raises(KeyboardInterrupt):
            environments.main(["clients"])
    environments.make_environment("clients")
    assert len(RecordedUv.commands) == 4


def test_a_python_that_is_gone_or_not_the_one_asked_for_is_replaced(checkout) -> None:
    """Distributions are upgraded and checkouts copied into containers; their link to Python then leads nowhere."""
    import environments

    environments.make_environment("clients")
    python = checkout / ".venv-clients" / "bin" / "python"
    python.unlink()
    python.symlink_to("/gone")
    environments.make_environment("clients")
    assert python.resolve() == Path(sys.executable).resolve()
    other = checkout / "other"
    other.touch(0o755)
    python.unlink()
    python.symlink_to(other)
    (checkout / ".venv-clients" / environments.STAMP).write_text(
        environments.digest(checkout / ".venv-clients", "clients"), encoding="ascii"
    )
    environments.make_environment("clients")
    assert python.resolve() == other
    environments.make_environment("clients", is_python_given=True)
    assert python.resolve() == Path(sys.executable).resolve()


def test_a_copy_of_an_environment_finds_the_package_of_the_copy(checkout) -> None:
    """Whoever copies a checkout to try something would run the code of the first one."""
    import environments

    environments.make_environment("dev", is_python_given=True)
    assert "--relocatable" in RecordedUv.commands[0]
    (link,) = checkout.glob(".venv/lib/*/site-packages/*.pth")
    assert os.path.normpath(link.parent / link.read_text().strip()) == str(checkout)
    # uv reads `;`, `#` and `[` in the name of a folder as marks of its own.
    assert RecordedUv.commands[-1][-1] == "."


def test_no_program_of_an_environment_names_its_checkout() -> None:
    """The same, seen on the environment that runs these tests."""
    programs = [path for path in (ROOT / ".venv" / "bin").iterdir() if path.is_file()]
    assert programs
    assert [path.name for path in programs if os.fsencode(ROOT) in path.read_bytes()] == []


def test_a_checkout_that_cannot_be_written_is_refused_in_a_sentence(
    checkout, monkeypatch, capsys
) -> None:
    """A traceback names neither the folder first nor the way out."""
    import environments

    def refuse(*_) -> None:
        raise PermissionError(13, "Permission denied", "/clone/.tools")

    monkeypatch.setattr(environments, "build", refuse)
    assert environments.main(["clients"]) == 1
    told = "/clone/.tools: Permission denied: clone into a writable directory\n"
    assert capsys.readouterr().err.endswith(told)


@pytest.mark.parametrize(
    ("options", "prefix", "is_kept"),
    [
        ("'--prefix=/home/me/.pyenv/versions/3.11.7' '--enable-shared'", "/home/me/.pyenv", False),
        ("'--enable-optimizations' '--with-lto'", "/usr/local", True),
        ("'--prefix=/usr' '--without-ensurepip'", "/usr", True),
    ],
)
def test_an_interpreter_without_optimisation_gives_way_to_a_better_one(
    monkeypatch, options, prefix, is_kept
) -> None:
    """pyenv builds without a profile by default: every request would cost a tenth to a quarter more."""
    import environments

    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.setattr(environments.sysconfig, "get_config_var", {"CONFIG_ARGS": options}.get)
    monkeypatch.setattr(environments.sys, "base_prefix", prefix)
    monkeypatch.setattr(environments, "OF_DISTRIBUTION", "/bin/true")
    assert environments.choose_python() == (sys.executable if is_kept else "/bin/true")
    monkeypatch.setattr(environments, "OF_DISTRIBUTION", "/nowhere/python3")
    assert environments.choose_python() == sys.executable


@pytest.mark.parametrize(("script", "is_chosen"), [("echo /opt/python", True), ("exit 127", False)])
def test_the_version_in_python_version_is_preferred_if_it_runs(
    monkeypatch, tmp_path, script, is_chosen
) -> None:
    """The commands of pyenv exist also for versions that are not selected, and then fail."""
    import environments

    (tmp_path / ".python-version").write_bytes(b"3.99\r\n")
    (tmp_path / "python3.99").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "python3.99").chmod(0o755)
    monkeypatch.setattr(environments, "ROOT", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert (environments.choose_python() == "/opt/python") is is_chosen
