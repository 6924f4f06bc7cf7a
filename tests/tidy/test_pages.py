"""The links and commands in the Markdown pages are valid."""

from __future__ import annotations

import re
import tomllib
from functools import cache

import click

from objstore.cli.main import cli

BLOCK = re.compile(r"^ *```.*?^ *```$", re.DOTALL | re.MULTILINE)
LINK = re.compile(r"\]\((?!\w+:)([^)#]*)#?([^)]*)\)")
COMMAND_LINE = re.compile(r"objstore-node ([a-z][^`|>;&#\n]*)")


@cache
def anchors(text: str) -> set[str]:
    """Return what can stand behind `#` in a link to a page."""
    headings = re.findall(r"^#+ (.+)$", BLOCK.sub("", text), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading).lower().replace(" ", "-") for heading in headings}


def test_every_link_leads_to_a_page_and_its_heading(root, files) -> None:
    """Somebody with a dead disk follows it."""
    for page in (root / file for file in files if str(file).endswith(".md")):
        for path, anchor in LINK.findall(BLOCK.sub("", page.read_text(encoding="utf-8"))):
            target = page.parent / path if path else page
            assert target.exists(), f"{page}: {path}"
            assert not anchor or anchor in anchors(target.read_text(encoding="utf-8")), (
                f"{page}: {anchor}"
            )


def test_the_installation_page_explains_the_environment_and_every_extra(root) -> None:
    """Other pages assume that `objstore-node` is on the PATH, and name an extra without saying how to install it."""
    text = (root / "docs" / "installation.md").read_text(encoding="utf-8")
    project = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    assert ". .venv/bin/activate" in text
    for extra, requirements in project["optional-dependencies"].items():
        assert f"`{extra}`" in text or not requirements, extra


def unknown_words(words: list[str]) -> list[str]:
    """Return the subcommands and options of a command line that do not exist or are only old aliases."""
    command, context = cli, click.Context(cli)
    while isinstance(command, click.Group) and words and re.fullmatch("[a-z][a-z-]*", words[0]):
        command = command.get_command(context, words[0])
        if command is None or command.hidden:
            return words[:1]
        words = words[1:]
    options = {
        name for each in command.get_params(context) for name in (*each.opts, *each.secondary_opts)
    }
    return [
        word
        for word in words
        if word.startswith("--") and word.partition("=")[0] not in {*options, "--help"}
    ]


def test_every_documented_command_and_option_exists(root, files) -> None:
    assert unknown_words(["cluster", "wait", "--no-such-option"]) == ["--no-such-option"]
    unknown = [
        f"{file}: objstore-node {line}: {words}"
        for file in files
        if file.endswith(".md")
        for line in COMMAND_LINE.findall((root / file).read_text(encoding="utf-8"))
        if (words := unknown_words(line.split()))
    ]
    assert not unknown
