"""The help of all commands, the generated reference page, and the former names of commands."""

from __future__ import annotations

import shlex
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from objstore.cli.main import cli
from tools.pages.cli import cli_page, commands

COMMANDS = dict(commands())
PAGE = Path(__file__).parents[3] / "docs" / "cli.md"


def test_the_reference_page_is_current() -> None:
    assert PAGE.read_text(encoding="utf-8") == cli_page(), "docs/cli.md is stale: run `make docs`"


@pytest.mark.parametrize("name", [*dict(commands(with_aliases=False)), "minio"])
def test_help_describes_each_option_and_has_valid_examples(name) -> None:
    command = COMMANDS[name]
    assert [
        o.name for o in command.params if isinstance(o, click.Option) and not (o.help or o.hidden)
    ] == []
    lines = command.help.replace("\\\n", " ").splitlines()
    examples = [line for line in lines if line.strip().startswith(f"objstore-node {name}")]
    assert examples
    for example in examples:
        words = shlex.split(example)[1:]
        shown = next(filter(None, (COMMANDS.get(" ".join(words[:count])) for count in (3, 2, 1))))
        flags = {flag for option in shown.params for flag in option.opts}
        assert {word for word in words if word.startswith("--")} <= flags, example


@pytest.mark.parametrize(
    ("former", "current"),
    [
        ("cluster stop", "cluster pause"),
        ("access refused", "access denied"),
        ("explain", "locate"),
    ],
)
def test_a_former_name_is_a_hidden_alias(former, current) -> None:
    assert COMMANDS[former].callback is COMMANDS[current].callback
    *group, name = former.split()
    listing = CliRunner().invoke(cli, [*group, "--help"]).output.partition("Options:")[2]
    assert f"\n  {current.split()[-1]} " in listing
    assert f"\n  {name} " not in listing


@pytest.mark.parametrize("name", [name for name, one in COMMANDS.items() if one.hidden])
def test_a_hidden_command_is_listed_only_in_the_reference(name) -> None:
    *group, word = name.split()
    assert CliRunner().invoke(cli, [*group, word, "--help"]).exit_code == 0
    listing = CliRunner().invoke(cli, [*group, "--help"]).output.partition("Options:")[2]
    assert f"\n  {word} " not in listing
    if not (group and COMMANDS[group[0]].hidden):
        former = PAGE.read_text(encoding="utf-8").partition("## Former names")[2]
        assert former.count(f"`{name}`") == 1


def test_the_help_leads_from_minio_to_server() -> None:
    assert "Migrate from MinIO:\n  server " in CliRunner().invoke(cli, ["--help"]).output
    assert COMMANDS["minio server"] is COMMANDS["server"]
