"""Advice can be followed: every command, option, variable and setting that a message names exists.

An option without a command must belong to each command that prints the message (see `printers.py`). For any other option, name
its command too, as in `objstore-node serve --domain NAME`. The command line builds commands with `suggest` or `with_store`.
"""

from __future__ import annotations

import ast
import re
import shlex
from functools import cache

import click
import pytest

from objstore.cli.main import cli
from objstore.config.minio.classification import Effect, rule_for
from objstore.config.settings import setting_rows
from tests.tidy.printers import SERVERS, Message, called, commands, messages, texts

VALUE = "1"
"""Stands for an interpolated value."""
QUOTED = re.compile(r"`objstore-node ([^`]+)`")
HEADING = re.compile(r"objstore-node [\w -]*?(cannot|could not) [\w ]+:|objstore-node bench: .*")
BUILDERS = ("suggest", "format_command")
"""The functions that build a command line from its name, arguments and options."""
WITHOUT_STORE = {"cli/options.py", "cli/output.py", "cli/minio.py"}
"""They build examples or commands, or write a launcher."""
PRINTED_BY_CALLER = {f"cli/cluster/{name}.py" for name in ("recover", "status")} | {
    "minio_takeover/storage_classes.py"
}
"""Their lines reach `with_store` in another module."""

CODE = re.compile(r"`([^`]+)`")
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*")
VARIABLE = re.compile(r"\b(?:OBJSTORE|MINIO|AWS|SOURCE|DESTINATION)_[A-Z0-9_]*[A-Z0-9]\b(?![*{])")
SETTING = re.compile(r"\b(?:[Ss]et|[Ss]ettings?|[Rr]aise|[Ll]ower) `?([a-z]+(?:_[a-z0-9]+)+)")
OTHER_PROGRAMS = {
    ("api/minio/ldap.py", "_revoke"): "mc",
    ("api/minio/remote_targets.py", "target_of"): "mc",
    ("s3/extensions/minio_replication.py", "_decode"): "mc",
    ("server/library_notices.py", "_install_command"): "uv",
    ("iceberg/client_settings.py", "client_settings"): "spark-sql",
    ("server/banner.py", "_first_steps"): "aws",
}
"""Definitions whose messages another program shows, or which print a command line of it."""
OTHER_VARIABLES = {"AWS_ENDPOINT_URL_SERVICE", "DESTINATION_SECRET_KEY"}
"""A placeholder for variables of the AWS SDKs, and a name that `import` builds from its prefix."""
IMPORT = ("import",)
MEANT_FOR = {
    # An in-place import always sets these two options, so it never advises them.
    **{
        (f"importer/{name}.py", "--overwrite"): IMPORT
        for name in ("attributes", "buckets", "iam", "plan")
    },
    ("importer/buckets.py", "--force-configuration"): IMPORT,
    # It never sets this one, and has neither a directory as its source nor a remote destination.
    ("importer/iam.py", "--no-delete"): IMPORT,
    **{(f"importer/{name}.py", "--to"): IMPORT for name in ("directory", "preflight", "run")},
    # `review-minio` reads no object's data.
    ("importer/records.py", "--ignore-etags"): ("import", *SERVERS),
    ("importer/transfer.py", "--ignore-etags"): IMPORT,
    # Only a restore to a time gets the errors that these hints follow.
    ("cli/admin/pitr.py", "_NEXT_STEPS"): ("pitr restore",),
    # The text names the command: `make run`, or `job resume` in a value.
    ("cli/errors.py", "--address"): ("serve",),
    ("server/store_notices.py", "store_notices"): ("job resume",),
    # It follows the `import` command that it refers to.
    ("cli/restore.py", "_VERIFY_STEP"): IMPORT,
    # A command on a stopped store prints it.
    ("server/recorded_settings.py", "--config"): ("master-key add",),
}
"""The commands that advice is meant for, where `printers.py` finds others. A key is a path with an option or a definition."""


@pytest.fixture(scope="module")
def product(sources):
    found = (one for one in sources if one.path.startswith("objstore/"))
    return {
        one.path[9:]: one
        for one in found
        if "objstore-node" in one.text or any(f"{name}(" in one.text for name in BUILDERS)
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
            if called(one) in BUILDERS and path != "cli/output.py"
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
        if not path.startswith(("cli/", "minio_takeover/")) or path in WITHOUT_STORE:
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


@pytest.fixture(scope="module")
def trees(sources):
    prefix = "objstore/"
    return {
        one.path.removeprefix(prefix): one.tree for one in sources if one.path.startswith(prefix)
    }


@pytest.fixture(scope="module")
def all_messages(trees):
    return [*messages(trees)]


def options_of(name):
    return {flag for one in commands()[name].params for flag in one.opts + one.secondary_opts}


def bare_options(message):
    """Return the options that stand outside a quoted command line."""
    text = CODE.sub(lambda one: one[1] if one[1].startswith("-") else "", message.text)
    return OPTION.findall(text)


def option_problems(message):
    """Yield the options of a message that a command which prints it would reject."""
    if (message.path, message.definition) in OTHER_PROGRAMS:
        return
    for option in bare_options(message):
        printers = MEANT_FOR.get((message.path, message.definition), message.printers)
        printers = MEANT_FOR.get((message.path, option), printers)
        if not printers:
            yield f"{option} needs the name of its command"
        elif lacking := [name for name in printers if option not in options_of(name)]:
            yield f"{option} is no option of: {', '.join(lacking[:5])}"


def command_problems(message):
    """Yield the faults of the commands that a message names without the program, such as `cluster status`."""
    for line in CODE.findall(message.text):
        first, _, rest = line.partition(" ")
        is_ours = rest and first != "minio" and first in cli.list_commands(click.Context(cli))
        if is_ours and (found := problem(line, is_complete=False)):
            yield f"`{line}`: {found}"


def variable_problems(message, read_by_name):
    """Yield the variables and settings of a message that have no effect. `read_by_name` has the source's other strings."""
    for name in VARIABLE.findall(message.text):
        if name.startswith("OBJSTORE_"):
            exists = name in setting_names()
        elif name.startswith("MINIO_"):
            exists = name in read_by_name or rule_for(name).effect is Effect.CARRIED
        else:
            exists = name in read_by_name or name in OTHER_VARIABLES
        if not exists:
            yield f"nothing reads {name}"
        elif is_ignored_by_serve(name, message):
            yield f"`serve` ignores {name}"
    for name in SETTING.findall(message.text):
        if name not in setting_names():
            yield f"{name} is no setting"


@cache
def setting_names():
    """Return the keys and the variables of all settings."""
    names = {"OBJSTORE_CONFIG"}
    for row in setting_rows():
        names |= {*row.names, *row.envs}
        if row.takes_file:
            names |= {f"{row.name}_file", f"{row.envs[0]}_FILE"}
    return names


def is_ignored_by_serve(variable, message):
    """Only `server` reads MinIO's variables, except that every import reads MinIO's secrets."""
    is_secret = variable in {"MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD", "MINIO_KMS_SECRET_KEY"}
    if is_secret and message.path.startswith("importer/"):
        return False
    return variable.startswith("MINIO_") and "serve" in message.printers


def all_problems(message, read_by_name=()):
    return [
        *option_problems(message),
        *command_problems(message),
        *variable_problems(message, read_by_name),
    ]


@pytest.mark.parametrize(
    ("text", "printers"),
    [
        ("try it with --overwrite", ("import", "server")),
        ("try it with `--overwrite`", ("review-minio",)),
        ("start the server with --workers 1", ()),
        ("see `cluster state`", SERVERS),
        ("run `scrub start --now`", SERVERS),
        ("set OBJSTORE_IMPORT=true", SERVERS),
        ("set MINIO_COMPRESSION_ENABLE=on", SERVERS),
        ("set MINIO_SCANNER_SPEED=slow", ("server",)),
        ("raise the setting max_requests", SERVERS),
    ],
)
def test_wrong_advice_is_noticed(text, printers):
    assert all_problems(Message("example.py", "", text, printers))


def test_messages_name_only_what_exists_for_the_commands_that_print_them(trees, all_messages):
    strings = {text for tree in trees.values() for text, _ in texts(tree)}
    found = [
        f"{message.path} ({message.definition}): {one}: {message.text}"
        for message in all_messages
        for one in all_problems(message, strings)
    ]
    assert sum(len(bare_options(message)) for message in all_messages) > 150
    assert not found, "\n".join(found)


def test_every_exception_is_still_needed(all_messages):
    with_options = [one for one in all_messages if bare_options(one)]
    used = {
        (one.path, name) for one in with_options for name in (one.definition, *bare_options(one))
    }
    assert {*OTHER_PROGRAMS, *MEANT_FOR} <= used
