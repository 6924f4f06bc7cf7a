"""The command line: help that teaches, faults in plain words."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from objstore.cli.main import cli, main
from objstore.config.settings import setting_rows


def run(*arguments: str, **environ: str) -> subprocess.CompletedProcess[str]:
    """Run the command line in a process of its own."""
    command = [sys.executable, "-c", "from objstore.cli.main import main; main()", *arguments]
    return subprocess.run(
        command, capture_output=True, text=True, check=False, env=environ, timeout=600
    )


def test_help_of_serve_names_each_setting_with_its_environment() -> None:
    """Whoever deploys a container looks for the variable here."""
    text = " ".join(CliRunner().invoke(cli, ["serve", "--help"]).output.split())
    for row in setting_rows():
        if row.flag:
            assert row.flags[0] in text
            assert row.envs[0] in text


def test_secrets_have_no_flag() -> None:
    """Every user of a machine can read the command lines of all processes."""
    assert not any(
        row.flag for row in setting_rows() if "key" in row.name and row.name.startswith("root")
    )


def test_every_listed_command_has_help_and_a_body() -> None:
    """A command that is listed and does nothing is a broken promise."""
    context = click.Context(cli)
    for name in cli.list_commands(context):
        command = cli.get_command(context, name)
        assert command is not None
        assert command.callback or command.commands
        assert command.get_short_help_str()


@pytest.mark.parametrize(
    "name", ["", *(n for n in cli.list_commands(None) if not cli.get_command(None, n).hidden)]
)
def test_help_fits_a_terminal_and_shows_examples_as_lines(name) -> None:
    """People copy the line that is nearest to what they want."""
    arguments = [name, "--help"] if name else ["--help"]
    lines = CliRunner().invoke(cli, arguments, env={"COLUMNS": "200"}).output.splitlines()
    assert max(map(len, lines)) <= 80
    assert any(line.startswith(f"    objstore-node {name}".rstrip()) for line in lines)
    assert not any("\\b" in line for line in lines)


def test_faulty_settings_are_all_told_without_a_traceback() -> None:
    """A person sees causes and a next step; a supervisor sees exit code 2."""
    done = run("serve", "--address", "9000", "--region", "EU WEST")
    assert done.returncode == 2
    assert "Traceback" not in done.stderr
    for part in ("dirs: name at least one", "address: '9000'", "region:", "Next step:"):
        assert part in done.stderr


def test_a_collector_of_json_hears_why_a_start_was_refused(tmp_path) -> None:
    """Of a container that restarts for ever, the one line that says why must not be the one that is lost."""
    (tmp_path / "foreign").write_text("content")
    for more in ((), ("--tls-cert", "nowhere.pem")):  # found by the start, and before it
        done = run(
            "serve", str(tmp_path), "--address", "127.0.0.1:0", "--log-format", "json", *more
        )
        event = json.loads(done.stderr.splitlines()[-1])
        assert (done.returncode, event["event"], event["level"]) == (2, "start_refused", "error")
        assert event["causes"]
        assert event["next_step"]


def test_next_step_can_be_typed_where_the_person_stands() -> None:
    """`make run` starts a program that is not on the path of the terminal."""
    program = Path(sys.executable).with_name("objstore-node")
    done = subprocess.run(
        [program, "serve"],
        cwd=program.parent.parent,
        env={},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "see `bin/objstore-node serve --help`" in done.stderr


def test_make_run_tells_how_it_takes_options(monkeypatch, capsys) -> None:
    """Where port 9000 is taken, `make run --address ...` is what one tries first, and make knows no such option."""
    monkeypatch.setattr(sys, "argv", [".venv/bin/objstore-node", "serve"])
    monkeypatch.setenv("MAKELEVEL", "1")
    with pytest.raises(SystemExit):
        main()
    assert 'make run ARGS="--address' in capsys.readouterr().err


def test_unknown_environment_names_are_told() -> None:
    """Checked by the program, not by the eye."""
    done = run("serve", "/tmp/never-made", OBJSTORE_REGOIN="x")
    assert done.returncode == 2
    assert "did you mean OBJSTORE_REGION?" in done.stderr


def test_unknown_option_is_a_usage_error() -> None:
    """Exit code 2 for everything that the person can correct."""
    done = run("serve", "--adress", "x")
    assert done.returncode == 2
    assert "--address" in done.stderr


def test_healthcheck_without_a_server_fails(closed_address) -> None:
    """A container without a server is not healthy."""
    done = run("healthcheck", "--url", f"http://{closed_address}")
    assert done.returncode == 1
    assert "does not respond" in done.stderr


@pytest.mark.parametrize(
    "arguments", [("--url", "127.0.0.1:9000"), ("--url", "ftp://host"), ("--timeout-s", "-1")]
)
def test_healthcheck_refuses_what_it_cannot_ask(arguments) -> None:
    """A typing error in a probe must not look like a server that is down."""
    assert CliRunner().invoke(cli, ["healthcheck", *arguments]).exit_code == 2


def test_help_loads_none_of_the_server() -> None:
    """`--help` has to answer at once: the server's libraries take most of a second to load."""
    code = (
        "import sys, objstore.cli.main;"
        "print([name for name in ('uvicorn', 'sqlalchemy', 'apsw', 'structlog') if name in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"


@pytest.mark.parametrize("name", ["objstore", "python", "sqlite", "apsw"])
def test_version_shows_what_a_bug_report_needs(name) -> None:
    """SQLite's version decides whether a known corruption bug is in play."""
    assert name in CliRunner().invoke(cli, ["version"]).output
