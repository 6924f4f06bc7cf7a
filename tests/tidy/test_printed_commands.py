"""Every command that the source names exists, and the command line builds those that it prints with `suggest` or `with_store`."""

from __future__ import annotations

import ast
import re
import shlex

import click
import pytest

from objstore.cli.main import cli

VALUE = "1"
"""Stands for an interpolated value."""
QUOTED = re.compile(r"`objstore-node ([^`]+)`")
HEADING = re.compile(r"objstore-node [\w -]*?(cannot|could not) [\w ]+:|objstore-node bench: .*")
HELP_CALLS = {"_cluster_command", "admin_command", "command_group", "with_examples"}
WITHOUT_STORE = {"cli/options.py", "cli/output.py", "cli/minio.py"}
"""They build examples or commands, or write a launcher."""
PRINTED_BY_CALLER = {f"cli/cluster/{name}.py" for name in ("recover", "status", "wait")} | {
    "cli/storage_classes.py"
}
"""Their lines reach `with_store` in another module."""


def called(node):
    return (
        getattr(node.func, "id", getattr(node.func, "attr", ""))
        if isinstance(node, ast.Call)
        else ""
    )


def texts(node, *, is_help=False):
    """Yield each string, with `{}` for its values, and whether it is a docstring or a help text."""
    if isinstance(node, ast.JoinedStr):
        parts = (one.value if isinstance(one, ast.Constant) else "{}" for one in node.values)
        text = "".join(parts)
        yield text, is_help or "\b" in text
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value, is_help or "\b" in node.value
    else:
        is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        is_help = is_help or is_docstring or called(node) in HELP_CALLS
        for child in ast.iter_child_nodes(node):
            yield from texts(child, is_help=is_help)


@pytest.fixture(scope="module")
def product(sources):
    found = (one for one in sources if one.path.startswith("objstore/"))
    return {
        one.path[9:]: one for one in found if "objstore-node" in one.text or "suggest(" in one.text
    }


def problem(line, *, is_complete):
    """Parse a command line without converting its values. Unless it `is_complete`, it may only name the command."""
    words = shlex.split(re.sub(r"\{\w*\}", VALUE, re.split(r" [>|]| \.\.\.", line)[0]))
    command, context = cli, click.Context(cli)
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        if words[0] == VALUE:
            return None
        command = command.get_command(context, words.pop(0))
        if command is None or command.hidden:
            return "no such command"
    if "--help" in words:
        return None
    try:
        given, extra, _ = command.make_parser(click.Context(command)).parse_args(words)
    except click.UsageError as error:
        lacks_value = isinstance(error, click.BadOptionUsage) and not is_complete
        return None if lacks_value else error.message
    missing = [
        one.name
        for one in command.params
        if one.required and not isinstance(given.get(one.name), str | tuple | list)
    ]
    if is_complete and (missing or isinstance(command, click.Group)):
        return f"incomplete: {missing}"
    return f"extra arguments: {extra}" if extra else None


@pytest.mark.parametrize(
    "line",
    [
        "scrub begin",
        "scrub start --now",
        "pitr list a b",
        "pitr list",
        "pitr",
        "warehouse create a",
    ],
)
def test_a_wrong_command_is_noticed(line):
    assert problem(line, is_complete=True)


def test_named_commands_parse(product):
    """A command that the reader is told to run must have its required arguments."""
    found = [
        (path, one[1], problem(one[1], is_complete=text[: one.start()].lower().endswith("run ")))
        for path, source in product.items()
        if path != "cli/output.py"
        for text, _ in texts(source.tree)
        for one in QUOTED.finditer(text)
    ]
    assert len(found) > 100
    assert [one for one in found if one[2]] == []


def test_suggested_commands_parse(product):
    found = []
    for path, source in product.items():
        for call in (
            one
            for one in ast.walk(source.tree)
            if called(one) == "suggest" and path != "cli/output.py"
        ):
            if not isinstance(call.args[0], ast.Constant):
                assert path == "cli/admin/client.py"  # `require_server` passes one on.
                continue
            name = call.args[0].value
            command = cli
            for word in name.split():
                command = command.get_command(click.Context(cli), word)
            flags = {
                flag
                for one in command.params
                if getattr(one, "is_flag", False)
                for flag in one.opts
            }
            options = (f"--{one.arg.replace('_', '-')}" for one in call.keywords if one.arg)
            words = [VALUE for _ in call.args[1:]] + [
                one if one in flags else f"{one} {VALUE}" for one in options
            ]
            found.append((path, name, problem(" ".join([name, *words]), is_complete=True)))
    assert len(found) > 8
    assert [one for one in found if one[2]] == []


def test_the_command_line_builds_no_command_by_hand(product):
    """A command with a value needs `suggest`. A constant one can stand in backticks, in a text that passes `with_store`."""
    found = []
    for path, source in product.items():
        if not path.startswith("cli/") or path in WITHOUT_STORE:
            continue
        is_passed = path in PRINTED_BY_CALLER or re.search(
            r"with_store|(Startup|Request)Error\(", source.text
        )
        for text, is_help in texts(source.tree):
            fixed = [
                one
                for one in QUOTED.findall(text)
                if is_passed and ("{" not in one or one.endswith("--help"))
            ]
            if not (is_help or HEADING.fullmatch(text)) and text.count("objstore-node ") > len(
                fixed
            ):
                found.append((path, text))
    assert found == []
