"""The conventions of the command line, checked on every command that the help shows. CONTRIBUTING.md explains them."""

from __future__ import annotations

import inspect
import re

import click

from objstore.cli.main import SECTIONS
from objstore.cli.options import Parsed
from tools.pages.cli import commands

VISIBLE = dict(commands(with_aliases=False))
LEAVES = {name: one for name, one in VISIBLE.items() if not isinstance(one, click.Group)}
SERVERS = {"serve", "server"}
"""Their options are the settings, or MinIO's."""
OPTIONS = [
    (name, option)
    for name, command in LEAVES.items()
    for option in command.params
    if isinstance(option, click.Option) and not option.hidden and name not in SERVERS
]

VERBS = {
    *("add", "remove", "list", "show", "status", "set", "test", "verify", "attach", "detach"),
    *("start", "pause", "resume", "cancel", "wait", "restore", "save", "load"),
}
"""The shared vocabulary. Use one of these words if it fits."""
OWN_VERBS = {
    "access": "denied explain rejected",
    "account": "add-key remove-key quota",
    "bucket": "policy quota",
    "cluster": "check drain finalize plan recover resolve secret",
    "drive": "retire",
    "job": "throttle",
    "lifecycle": "preview",
    "master-key": "protect rewrap rotate",
    "pitr": "window",
    "replication": "resync",
    "root-key": "rotate",
    "scrub": "dismiss",
    "setup": "check export schema",
    "snapshot": "credentials diff",
    "target": "skip",
    "warehouse": "rollback",
}
"""Actions and properties that only one group has."""
REPLACED_FLAGS = {
    "--url": "--endpoint --endpoint-url --host --server",
    "--ca-file": "--ca --cacert --ca-bundle",
    "--concurrency": "--parallel --threads --jobs",
    "--limit": "--samples --max --count",
    "--yes": "--force --no-confirm",
    "--dry-run": "--trial --preview --simulate",
}
IRREVERSIBLE = {
    *(
        "account remove",
        "account remove-key",
        "bucket remove",
        "job resume",
        "key remove",
        "policy remove",
        "user remove",
    ),
    *(
        "cluster control-store load",
        "cluster finalize",
        "cluster recover",
        "cluster remove",
        "cluster resolve",
    ),
    *("pitr window", "snapshot remove", "master-key protect", "root-key rotate"),
    *("clock", "drive retire", "pitr restore", "scrub dismiss", "target skip", "tolerance"),
    *("apply", "cleanup-minio", "snapshot restore", "snapshot schedule set"),
}


def flags(command):
    return {flag for option in command.params for flag in option.opts}


def test_every_top_level_command_is_in_one_section():
    listed = [name for names in SECTIONS.values() for name in names.split()]
    assert sorted(listed) == sorted(name for name in VISIBLE if " " not in name)


def test_no_command_is_shown_under_two_names():
    assert len({one.callback for one in LEAVES.values()}) == len(LEAVES)


def test_groups_are_singular_nouns():
    assert [name for name in VISIBLE.keys() - LEAVES.keys() if re.search("[^s]s$", name)] == []


def test_verbs_are_from_the_vocabulary():
    used = {(name.split()[0], name.split()[-1]) for name in LEAVES if " " in name}
    own = {(group, verb) for group, verbs in OWN_VERBS.items() for verb in verbs.split()}
    assert {(group, verb) for group, verb in used if verb not in VERBS} == own


def test_flags_are_from_the_vocabulary():
    replaced = {flag for words in REPLACED_FLAGS.values() for flag in words.split()}
    unit = re.compile(r".*-(s|ms|seconds|minutes|hours|days|[kmg]i?b)")
    found = [(name, flag) for name, option in OPTIONS for flag in option.opts]
    assert [(name, flag) for name, flag in found if flag in replaced or unit.fullmatch(flag)] == []


def test_a_flag_takes_a_value_everywhere_or_nowhere():
    switches = {option.opts[0] for _, option in OPTIONS if option.is_flag}
    valued = [(name, option.opts[0]) for name, option in OPTIONS if not option.is_flag]
    assert [pair for pair in valued if pair[1] in switches] == [
        ("bench", "--json")
    ]  # Its file is optional.


def test_durations_and_sizes_use_the_shared_parsers():
    examples = {
        "DURATION": ("(timeout|duration|interval|every)$", ("1h30m", "1.5h", "90m", "5400"), 5400)
    }
    examples["SIZE"] = ("(size|bytes|bandwidth)$", ("512M", "0.5GiB", "536870912"), 1 << 29)
    for kind, (pattern, texts, value) in examples.items():
        found = [
            (name, option)
            for name, option in OPTIONS
            if re.search(pattern, option.opts[0]) or option.type.name == kind
        ]
        assert len(found) > 3
        for name, option in found:
            assert isinstance(option.type, Parsed), (name, option.opts)
            assert option.type.name.startswith(kind), (
                name,
                option.opts,
            )
            if name != "bench":  # It takes lists of sizes, and at most 10 minutes.
                assert {option.type.convert(text, None, None) for text in texts} == {value}, (
                    name,
                    option.opts,
                )
    assert [
        (name, option.opts)
        for name, option in OPTIONS
        if isinstance(option.type, click.types.FloatParamType)
    ] == []


def test_every_command_has_json_output():
    assert {name for name, command in LEAVES.items() if "--json" not in flags(command)} == {"serve"}


def test_a_command_that_prints_knows_about_json():
    """Otherwise `admin_command` prints `{"ok": true}` after the text."""
    functions = {
        name: inspect.unwrap(one.callback) for name, one in LEAVES.items() if "--url" in flags(one)
    }
    unaware = {
        name: one
        for name, one in functions.items()
        if "is_json" not in inspect.signature(one).parameters
    }
    printing = re.compile(r"\b(echo\w*|print\w*)\((?!.*err=True)")
    assert {
        name
        for name, one in unaware.items()
        if name != "bench" and printing.search(inspect.getsource(one))
    } == set()


def test_irreversible_commands_can_ask():
    assert {name for name, command in LEAVES.items() if "--yes" in flags(command)} == IRREVERSIBLE


def test_help_names_no_hidden_alias():
    former = [name for name, _ in commands() if name not in VISIBLE]
    texts = "\n".join(
        f"{one.help} {[getattr(option, 'help', '') for option in one.params]}"
        for one in VISIBLE.values()
    )
    texts = texts.replace("`minio`", "")  # MinIO's program
    assert [name for name in former if re.search(rf"(objstore-node |`){name}[ `\n]", texts)] == []
