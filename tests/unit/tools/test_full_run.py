"""`make test-all` on a small repository, and the check of its record by `make release`."""

from __future__ import annotations

import os
import re
import subprocess

import pytest

from tests.needs import ROOT, require
from tools.full_run import record
from tools.full_run.__main__ import main
from tools.full_run.checkout import LOCAL, PAGE_NAME, PAGE_READERS
from tools.full_run.parts import Commands, Tier

COMMIT = "git add . && git -c user.name=test -c user.email=test@example.com commit -q -m change"
TESTS = """
import os, pathlib, pytest

@pytest.fixture(autouse=True)
def trace(request):
    with open("results/trace", "a") as file:
        print(request.node.name[5:], file=file)
    yield
    assert request.node.name != os.environ.get("BROKEN_TEARDOWN")

def test_a(): pass
def test_b(): exec(os.environ.get("ACTION", ""))
"""


class Project:
    def __init__(self, root):
        self.root = root
        self.parts = [Tier("fast", "not system", ["--assert=plain", "--tb=line"])]

    def shell(self, script):
        subprocess.run(["sh", "-ec", script], cwd=self.root, check=True)

    def use_commands(self, **scripts):
        commands = {n: ["sh", "-c", f"echo {n} >> results/trace; {s}"] for n, s in scripts.items()}
        self.parts = [Commands("suite", commands)]

    def run(self, *arguments, **variables):
        """Return the exit code, and the names of the steps that ran."""
        (trace := self.root / "results/trace").write_text("")
        with pytest.MonkeyPatch.context() as patch:
            for name, value in variables.items():
                patch.setenv(name, value)
            code = main(["--suites=.", *arguments], self.root, lambda _: self.parts)
        return code, "".join(trace.read_text().split())

    def refusal(self):
        return "".join(record.problems(self.root, record.read(self.root)))


@pytest.fixture
def project(tmp_path, monkeypatch):
    require("git")
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)  # In a Git hook, they name the real repository.
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.delenv(record.VARIABLE, raising=False)
    project = Project(tmp_path)
    project.shell("mkdir tests docs results; touch pytest.ini docs/guide.md dev.lock; git init -q")
    (tmp_path / ".gitignore").write_text("results/\n__pycache__/\n")
    (tmp_path / "tests/test_one.py").write_text(TESTS)
    (tmp_path / "tests/test_two.py").write_text(
        'from test_one import trace\ndef test_c(): open("docs/guide.md").close()\n'
    )
    project.shell(COMMIT)
    return project


def test_killed_run_resumes_and_a_changed_page_repeats_only_its_readers(project):
    assert project.run(ACTION="os.kill(os.getpid(), 9)") == (1, "ab")
    assert "no full test run" in project.refusal()
    assert project.run(PYTEST_ADDOPTS="-k test_a") == (0, "bc")
    assert (project.run(), project.refusal()) == ((0, ""), "")
    project.shell(f"echo 7 > docs/guide.md; {COMMIT}")
    assert "must run again" in project.refusal()
    assert (project.run(), project.refusal()) == ((0, "c"), "")
    assert len(record.read(project.root)["parts"]["fast"]["commits"]) == 2


def test_changed_test_module_repeats_itself_and_its_importers(project):
    assert project.run() == (0, "abc")
    project.shell(f"echo 'def test_d(): pass' >> tests/test_two.py; {COMMIT}")
    assert "must run again" in project.refusal()
    assert project.run() == (0, "cd")
    project.shell(f"echo >> tests/test_one.py; {COMMIT}")
    assert (project.run(), project.refusal()) == ((0, "abcd"), "")


def test_shared_test_code_imports_no_local_file():
    """Otherwise a change of that file would leave the results of other tests valid."""
    imports = re.compile(r"(?m)^ *(from|import) (benchmarks|tests\..*\btest_)")
    paths = [p.relative_to(ROOT) for top in ("tests", "tools") for p in (ROOT / top).rglob("*.py")]
    shared = [path for path in paths if not LOCAL.fullmatch(path.as_posix())]
    assert shared
    assert [p for p in shared if imports.search((ROOT / p).read_text(encoding="utf-8"))] == []


def test_changed_page_repeats_the_tests_that_read_it_through_the_kit(project):
    project.shell(f"echo '# documented_cluster' >> tests/test_two.py; {COMMIT}")
    assert project.run() == (0, "abc")
    for page in ("cluster.md", "recovery.md"):
        project.shell(f"echo 7 > docs/{page}; {COMMIT}")
        assert project.run() == (0, "c")


def test_every_page_that_the_kit_reads_is_registered():
    """Otherwise a change of that page would leave the results of the tests that run it valid."""
    for module in (ROOT / "tests/kit").rglob("*.py"):
        named = PAGE_NAME.findall(module.read_text(encoding="utf-8"))
        pages = {page for page in named if (ROOT / "docs" / page).is_file()}
        assert pages <= set(PAGE_READERS.get(module.stem, ())), module


def test_skips_and_failures_need_a_recorded_decision(project):
    skip = "pytest.skip('not tested: Trino as a client: not built')"
    assert project.run(ACTION=skip, BROKEN_TEARDOWN="test_a") == (1, "abc")
    assert project.run("--status", "--without=trino") == (1, "")
    assert project.run("--repeat-failed=full disk", "--without=trino", ACTION=skip) == (0, "ab")
    assert project.run("--status", "--without=samba") == (1, "")
    part = record.read(project.root)["parts"]["fast"]
    assert part["counts"] == {"passed": 2, "skipped": 1}
    assert "FAILED EARLIER: tests/test_one.py::test_a: full disk" in part["notes"]
    assert project.run(ACTION="assert False") == (1, "b")
    assert "no full test run" in project.refusal()


def test_journal_resumes_in_another_clone_and_gives_it_the_record(project, tmp_path_factory):
    journal = f"--journal={tmp_path_factory.mktemp('journal')}"
    project.parts = [Commands(name, {name: ["true"]}) for name in ("first", "second")]
    assert project.run(journal, "--only=first")[0] == 0
    assert "no full test run" in project.refusal()
    for options in (["--only=second"], ["--minutes=0"]):
        clone = Project(tmp_path_factory.mktemp("clone"))
        clone.shell(f"git clone -q '{project.root}' .")
        assert main(["--suites=.", journal, *options], clone.root, lambda _: project.parts) == 0
        assert clone.refusal() == ""


def test_complete_parts_of_another_machine_count_while_their_files_are_unchanged(
    project, tmp_path_factory
):
    other = tmp_path_factory.mktemp("other") / "parts.json"
    project.parts.append(Commands("suite", {"d": ["sh", "-c", "echo d >> results/trace"]}))

    def run_on_new_machine(*arguments, **variables):
        project.shell("rm -rf results/*")
        return project.run(*arguments, **variables)

    assert project.run("--only=fast") == (0, "abc")
    (project.root / record.PARTS_PATH).rename(other)
    (project.root / record.PATH).write_bytes(other.read_bytes())
    assert "no full test run" in project.refusal()
    project.shell(f"echo 7 > docs/unread.md; {COMMIT}")
    assert (run_on_new_machine(f"--include={other}"), project.refusal()) == ((0, "d"), "")

    assert run_on_new_machine(ACTION="assert False") == (1, "abcd")
    assert project.run(f"--include={other}") == (1, "")
    project.shell(f"echo 7 > docs/guide.md; {COMMIT}")
    assert run_on_new_machine(f"--include={other}") == (0, "abcd")
    project.shell(f"echo >> dev.lock; {COMMIT}")
    for file in (other, "absent.json", project.root / "pytest.ini"):
        assert run_on_new_machine(f"--include={file}") == (2, "")


def test_record_from_elsewhere_must_be_complete_and_of_this_source(project, monkeypatch):
    project.use_commands(a="true")
    assert project.run() == (0, "a")
    text = (project.root / record.PATH).read_text()
    (project.root / record.PATH).unlink()
    for bad in ("", text[:50], "[]", '{"parts": {}}', text.replace("true", "false")):
        monkeypatch.setenv(record.VARIABLE, bad)
        assert "no full test run" in project.refusal()
    monkeypatch.setenv(record.VARIABLE, text)
    assert project.refusal() == ""
    project.shell(f"echo >> dev.lock; {COMMIT}")
    assert "other source code" in project.refusal()


def test_skipped_module_leaves_its_part_incomplete(project):
    project.shell(f"echo 'import pytest; pytest.importorskip(\"absent\")' > test_x.py; {COMMIT}")
    assert project.run() == (1, "abc")


def test_failed_command_is_repeated_only_on_request(project):
    project.use_commands(a="true", b="exit 1", c="exit 2")
    assert project.run("--minutes=0") == (1, "")
    assert project.run() == (1, "abc")
    assert project.run() == (1, "")
    assert project.run("--repeat-failed=no JDK") == (1, "bc")


def test_runs_overlap_only_if_their_parts_differ(project):
    class Outer(Commands):
        def run(self, journal, deadline):
            codes.extend(project.run(f"--only={name}")[0] for name in ("outer", "inner"))
            super().run(journal, deadline)

    codes = []
    project.parts = [Outer("outer", {"a": ["true"]}), Commands("inner", {"b": ["true"]})]
    assert (project.run("--only=outer")[0], codes) == (0, [2, 0])
    assert project.refusal() == ""


@pytest.mark.parametrize("file", ["dev.lock", "tests/conftest.py", "new.py"])
def test_changed_source_voids_all_results(project, file):
    project.use_commands(a="true")
    assert project.run() == (0, "a")
    project.shell(f"echo >> {file}")
    assert project.run() == (2, "")
    project.shell(COMMIT)
    assert "other source code" in project.refusal()
    assert project.run() == (0, "a")


def test_result_is_discarded_if_the_source_changed_meanwhile(project):
    project.use_commands(a=f"echo >> dev.lock; {COMMIT}")
    assert project.run() == (2, "a")
    project.shell("git reset -q --hard HEAD~")
    assert project.run("--status") == (1, "")
