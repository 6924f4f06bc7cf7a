"""The messages of the product, each with the commands that can print it. `test_printed_commands.py` checks their advice.

In `cli/`, a command prints the texts of all definitions that its function refers to, directly or not. The rest of the product
is listed by directory in `PRINTERS`.
"""

from __future__ import annotations

import ast
import inspect
from collections import defaultdict
from functools import cache
from typing import NamedTuple

import click

from objstore.cli.main import cli

HELP_CALLS = {"_cluster_command", "admin_command", "command_group", "with_examples"}
OPTION_CALLS = {"option", "Option", "command", "group", "hidden_flag"}
SERVERS = ("serve", "server")
CLIENTS = ()
"""An S3 client shows the message, so it must name the program of each option."""
PRINTERS = {
    "": SERVERS,
    **dict.fromkeys(("admin/", "api/", "console/", "iam/", "iceberg/", "s3/", "service/"), CLIENTS),
    "bench/": ("bench",),
    "minio_takeover/": ("server", "review-minio", "cleanup-minio"),
    "config/minio/": ("server",),
    "importer/": ("import", "review-minio", *SERVERS),
    "integrity/": ("check", "backup", "restore", "cleanup-minio", *SERVERS),
    "backup/": ("backup",),
    "backup/restoring/restore.py": ("restore",),
    "health/": ("status", "cluster status"),
    "health/readiness_probe.py": ("healthcheck", "status"),
    "integrity/cluster_walk.py": ("cluster check",),
    "node_management/changes/settling.py": ("cluster wait",),
    "etcd/recovery/mirror_restore.py": ("cluster control-store load",),
    "node_management/changes/": ("cluster add", "cluster drain", "cluster remove"),
    "node_management/recovery/": ("cluster recover",),
    "etcd/recovery/rebuild_rules.py": ("cluster recover",),
    "outbound/": ("import", "target add", *SERVERS),
    "setup/": ("apply", *SERVERS),
}
"""The commands that print the messages of the files outside `cli/`. The longest matching prefix applies."""


class Message(NamedTuple):
    """A string in the source, with `{}` for its values."""

    path: str
    definition: str
    """The top-level function, class or constant that contains it."""
    text: str
    printers: tuple[str, ...]


def called(node):
    """Return the name of the function that a node calls, or an empty string."""
    if not isinstance(node, ast.Call):
        return ""
    return getattr(node.func, "id", getattr(node.func, "attr", ""))


def texts(node, *, is_help=False, help_calls=HELP_CALLS):
    """Yield each string, with `{}` for its values, and whether it is a docstring or a help text."""
    if isinstance(node, ast.JoinedStr):
        parts = (one.value if isinstance(one, ast.Constant) else "{}" for one in node.values)
        text = "".join(parts)
        yield text, is_help or "\b" in text
        for value in (one for one in node.values if isinstance(one, ast.FormattedValue)):
            yield from texts(value.value, is_help=is_help, help_calls=help_calls)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value, is_help or "\b" in node.value
    else:
        is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        is_help = is_help or is_docstring or called(node) in help_calls
        for child in ast.iter_child_nodes(node):
            yield from texts(child, is_help=is_help, help_calls=help_calls)


@cache
def commands():
    """Return every command that is not a group, by its full name. Hidden aliases are left out."""

    def walk(group, prefix):
        context = click.Context(group)
        for word in group.list_commands(context):
            command = group.get_command(context, word)
            if command.hidden:
                continue
            if isinstance(command, click.Group):
                yield from walk(command, f"{prefix}{word} ")
            if not isinstance(command, click.Group) or command.invoke_without_command:
                yield prefix + word, command

    return dict(walk(cli, ""))


def definitions(tree):
    """Yield the top-level statements of a module, each with the name that it defines."""
    for node in tree.body:
        target = node.targets[0] if isinstance(node, ast.Assign) else getattr(node, "target", node)
        yield getattr(target, "id", getattr(target, "name", "")), node


def path_of(module):
    return module.removeprefix("objstore.").replace(".", "/") + ".py"


def references(path, tree):
    """Return the definitions that each definition of a module refers to. A definition is a path and a name."""
    imported = {
        alias.asname or alias.name: (node.module, alias.name)
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom) and node.module
        for alias in node.names
    }
    found = defaultdict(set)
    for name, statement in definitions(tree):
        for node in ast.walk(statement):
            if isinstance(node, ast.Name) and node.id in imported:
                module, member = imported[node.id]
                found[path, name].add((path_of(module), member))
            elif isinstance(node, ast.Name):
                found[path, name].add((path, node.id))
            elif isinstance(node, ast.Attribute) and getattr(node.value, "id", "") in imported:
                found[path, name].add((path_of(".".join(imported[node.value.id])), node.attr))
    return found


def printers_in_cli(trees):
    """Return the names of the commands that reach each definition in `cli/`."""
    graph = {}
    for path, tree in trees.items():
        if path.startswith("cli/"):
            graph |= references(path, tree)
    found = defaultdict(list)
    for name, command in commands().items():
        function = inspect.unwrap(command.callback)
        start = path_of(function.__module__), function.__qualname__.partition(".")[0]
        reached, waiting = {start}, [start]
        while waiting:
            new = graph.get(waiting.pop(), set()) - reached
            reached |= new
            waiting += new
        for definition in reached:
            found[definition].append(name)
    return found


def messages(trees):
    """Yield the strings of the modules that have several words and are no help texts. `trees` has the modules by path."""
    in_cli = printers_in_cli(trees)
    for path, tree in trees.items():
        listed = PRINTERS[max((one for one in PRINTERS if path.startswith(one)), key=len)]
        for name, statement in definitions(tree):
            printers = tuple(in_cli[path, name]) if path.startswith("cli/") else listed
            for text, is_help in texts(statement, help_calls=HELP_CALLS | OPTION_CALLS):
                if not is_help and " " in text.strip():
                    yield Message(path, name, text, printers)
