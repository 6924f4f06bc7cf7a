"""The test kit in a project that has only pytest, boto3 and the wheel of deploy/plugin. The server runs from our environment."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
import venv
import zipfile
from importlib.metadata import distribution
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.e2e.test_testing_docs import EXAMPLES
from tests.kit.clients.certificates import make_certificates

pytestmark = pytest.mark.system

ROOT = Path(__file__).resolve().parents[2]
OUR_COMMANDS = sysconfig.get_path("scripts")
SUITE = """
from importlib.util import find_spec
from pathlib import Path

import pytest
from objstore.testing import S3Server, TlsFiles


def test_the_project_lacks_the_server():
    assert not any(map(find_spec, ("msgspec", "apsw", "objstore.server")))


def test_tls_seeds_and_a_crash(tmp_path):
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "cat").write_bytes(b"meow")
    tls = TlsFiles(Path("server.pem"), Path("server.key"), Path("authority.pem"))
    with S3Server(seed=tmp_path, tls=tls, syncs=False) as server:
        server.kill()
        server.start()
        assert server.client().get_object(Bucket="photos", Key="cat")["Body"].read() == b"meow"


def test_a_setup_file_is_read_before_the_start():
    server = S3Server(setup_file="setup.toml")
    assert server.client_arguments(user="app")["aws_access_key_id"] == "app"
    server.close()
    with pytest.raises(ValueError, match="invalid setup file"):
        S3Server(setup_file="pytest.ini")
"""
ONE_TEST = "def test_bucket(s3_bucket): pass\ndef test_without_a_server(): pass"


def link_distributions(site, *names):
    """Make these distributions of our environment, and those that they need, visible in another."""
    for found in map(distribution, names):
        for entry in {file.parts[0] for file in found.files} - {"..", "__pycache__"}:
            if not (site / entry).exists():
                (site / entry).symlink_to(found.locate_file(entry))
        needed = map(Requirement, found.requires or ())
        applying = (one for one in needed if not one.marker or one.marker.evaluate({"extra": ""}))
        link_distributions(site, *(one.name for one in applying))


def install_wheel(source, site):
    command = [sys.executable, "-m", "hatchling", "build", "--target=wheel", f"--directory={site}"]
    subprocess.run(command, cwd=source, check=True, capture_output=True)
    (wheel,) = site.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(site)
        names = archive.namelist()
    wheel.unlink()
    return names


def make_project(folder):
    """Return the directories of the commands and of the packages."""
    venv.create(folder, symlinks=True)
    scripts, site = (
        Path(sysconfig.get_path(name, "venv", {"base": str(folder)}))
        for name in ("scripts", "purelib")
    )
    link_distributions(site, "pytest", "pytest-xdist", "boto3")
    return scripts, site


@pytest.fixture(scope="module")
def scripts(tmp_path_factory):
    scripts, site = make_project(tmp_path_factory.mktemp("project"))
    install_wheel(ROOT / "deploy/plugin", site)
    (metadata,) = site.glob("objstore_testing-*.dist-info/METADATA")
    assert "Requires-Dist" not in metadata.read_text(encoding="utf-8")
    return scripts


def run_pytest(scripts, folder, *arguments, path=(), **variables):
    kept = {
        k: v for k, v in os.environ.items() if not k.startswith(("AWS_", "PYTEST_", "OBJSTORE_"))
    }
    variables |= {"PATH": os.pathsep.join([str(scripts), *path]), "COLUMNS": "200"}
    done = subprocess.run(
        [scripts / "python", "-m", "pytest", "-q", "--basetemp=temporary", *arguments],
        cwd=folder,
        env=kept | variables | {"AWS_EC2_METADATA_DISABLED": "true"},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout + done.stderr


def test_the_whole_kit_works_with_the_command_on_path(scripts, tmp_path):
    for name in ("setup", "rollback", "trouble", "lifecycle", "events"):
        (tmp_path / f"test_{name}.py").write_text(EXAMPLES[name], encoding="utf-8")
    (tmp_path / "test_more.py").write_text(SUITE, encoding="utf-8")
    (tmp_path / "pytest.ini").write_text(EXAMPLES["setup_options"], encoding="utf-8")
    shutil.copy(ROOT / "deploy/setup/setup.toml", tmp_path)
    make_certificates(tmp_path)
    # This ends any process that has both the server's libraries and the project's PYTHONPATH.
    (modules := tmp_path / "modules").mkdir()
    (modules / "sitecustomize.py").write_text(
        "import importlib.util, os\nif importlib.util.find_spec('apsw'): os._exit(9)"
    )
    output = run_pytest(scripts, tmp_path, "-n2", path=[OUR_COMMANDS], PYTHONPATH=str(modules))
    assert "14 passed in" in output, output


def test_a_failure_shows_what_the_setup_file_lacks(scripts, tmp_path):
    (tmp_path / "test_one.py").write_text("def test_fails(s3_server): assert 0", encoding="utf-8")
    (tmp_path / "setup.toml").write_text("users.app.policies = ['by-hand']", encoding="utf-8")
    (tmp_path / "pytest.ini").write_text(
        EXAMPLES["setup_options"] + "objstore_minio_dialect = true"
    )
    output = run_pytest(scripts, tmp_path, path=[OUR_COMMANDS])
    assert "About the setup file: The policy by-hand of users.app is left out" in output


def test_the_option_and_the_variable_name_the_environment(scripts, tmp_path):
    (tmp_path / "test_one.py").write_text(EXAMPLES["own_server"], encoding="utf-8")
    option = f"--override-ini=objstore_installation={os.path.relpath(sys.prefix, tmp_path)}"
    assert "2 passed in" in run_pytest(scripts, tmp_path, option)
    output = run_pytest(scripts, tmp_path, option, OBJSTORE_INSTALLATION=str(scripts))
    assert "it has only the test kit" in output


def test_without_a_server_only_its_tests_fail_and_name_the_next_step(scripts, tmp_path):
    (tmp_path / "test_one.py").write_text(ONE_TEST, encoding="utf-8")
    output = run_pytest(scripts, tmp_path)
    assert "1 passed, 1 error" in output
    assert "PATH has no usable objstore-node" in output
    output = run_pytest(scripts, tmp_path, "--override-ini=objstore_environment=true")
    assert output.startswith("ERROR: this environment has only the test kit")


def test_the_full_wheel_works_without_dependencies_and_beside_the_kit(tmp_path):
    scripts, site = make_project(tmp_path / "project")
    assert not {*install_wheel(ROOT, site)} & {*install_wheel(ROOT / "deploy/plugin", site)}
    (scripts / "objstore-node").touch(0o755)  # It cannot serve, and comes first on PATH.
    (tmp_path / "test_one.py").write_text(ONE_TEST, encoding="utf-8")
    assert "it lacks the server's dependencies" in run_pytest(scripts, tmp_path, "test_one.py")
    assert "2 passed in" in run_pytest(scripts, tmp_path, "test_one.py", path=[OUR_COMMANDS])


def test_a_passing_run_warns_about_a_missing_boundary(scripts, tmp_path):
    (tmp_path / "test_one.py").write_text("def test_passes(s3_server): pass", encoding="utf-8")
    (tmp_path / "setup.toml").write_text(
        "users.app.permissions_boundary = 'typo'", encoding="utf-8"
    )
    (tmp_path / "pytest.ini").write_text(EXAMPLES["setup_options"] + "filterwarnings = error")
    output = run_pytest(scripts, tmp_path, "-n1", path=[OUR_COMMANDS])
    assert "The policy typo of users.app.permissions_boundary is left out" in output
    assert "1 passed, 1 warning" in output
