"""The examples of docs/testing.md, run as they stand, the way their users run them."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from objstore.testing.ports import free_port
from tests.kit import manual

pytestmark = pytest.mark.system

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs" / "testing.md").read_text(encoding="utf-8")
EXAMPLES = {
    name: manual.blocks(PAGE, f"{language} {name}")[0]
    for language, name in re.findall(r"```(python|ini) (\w+)\n", PAGE)
}
((FIRST_RUN,),) = map(manual.steps, manual.blocks(PAGE, "console"))
DJANGO_SETTINGS = """
SECRET_KEY = "for a test"
TEST_RUNNER = "test_example.S3Runner"
STORAGES = {"default": {"BACKEND": "storages.backends.s3.S3Storage", "OPTIONS": {"bucket_name": "media"}}}
"""
ANOTHER_CLASS = """
import test_example


class OtherTest(test_example.UploadTest):
    pass
"""
GLOBAL_CLIENT = """
import boto3

s3 = boto3.client("s3")


def test_the_client_finds_the_server(s3_bucket):
    s3.put_object(Bucket=s3_bucket, Key="k")
"""
PYTEST = ("-m", "pytest", "-q", "-p", "no:cacheprovider", "test_example.py")
COMMANDS = {
    "pytest": (PYTEST, "1 passed"),
    "global_client": ((*PYTEST, "-n", "2"), "1 passed"),
    "own_server": ((*PYTEST, "-n", "2"), "2 passed"),
    "setup": (PYTEST, "2 passed"),
    "rollback": (PYTEST, "2 passed"),
    "trouble": (PYTEST, "4 passed"),
    "archives": ((*PYTEST, "-o", "objstore_aws_rules=true"), "1 passed"),
    "lifecycle": (PYTEST, "2 passed"),
    "events": (PYTEST, "1 passed"),
    "unittest": (("-m", "unittest", "test_example"), "Ran 1 test"),
    "django": (
        ("-m", "django", "test", "--parallel", "2", "--settings", "settings"),
        "Ran 2 tests",
    ),
    "asyncio": (("-m", "unittest", "test_example"), "Ran 1 test"),
    "notebook": (("test_example.py",), ""),
    "localstack": (("test_example.py",), ""),
}


def test_every_example_is_run():
    """One that lost its label would grow wrong without anybody noticing."""
    assert set(EXAMPLES) == {*COMMANDS, "setup_options"}
    assert PAGE.count("```") == 2 * len([*EXAMPLES, FIRST_RUN])


@pytest.mark.parametrize("name", COMMANDS)
def test_the_example_works(name, tmp_path, closed_address):
    """In a project of its own, without any setting that helps along; only the port of LocalStack may be taken here."""
    example = EXAMPLES[name].replace("4566", str(free_port()))
    (tmp_path / "test_example.py").write_text(GLOBAL_CLIENT, encoding="utf-8")
    file = "pytest.ini" if name == "global_client" else "test_example.py"
    (tmp_path / file).write_text(example, encoding="utf-8")
    (tmp_path / "settings.py").write_text(DJANGO_SETTINGS, encoding="utf-8")
    (tmp_path / "test_other.py").write_text(ANOTHER_CLASS, encoding="utf-8")
    if name == "setup":
        (tmp_path / "pytest.ini").write_text(EXAMPLES["setup_options"], encoding="utf-8")
        shutil.copy(ROOT / "deploy/setup/setup.toml", tmp_path)
    arguments, told = COMMANDS[name]
    nothing_found = {
        "AWS_ENDPOINT_URL": f"http://{closed_address}",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    kept = {k: v for k, v in os.environ.items() if not k.startswith(("AWS_", "PYTEST_"))}
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=tmp_path,
        env=kept | nothing_found,
        capture_output=True,
        text=True,
        check=False,
    )
    output = done.stdout + done.stderr
    assert done.returncode == 0, output
    assert told in output
    if name == "pytest":
        FIRST_RUN.verify(output)
    assert "ResourceWarning" not in output
