"""Installing the wheel with pip changes nothing in a project that has pinned its libraries. This needs the package index.

Several pins share an environment, because each installation takes some seconds.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

ROOT = Path(__file__).resolve().parents[2]
PROJECTS = {
    "fastapi-0.115-sqlalchemy-1.4": (
        "fastapi==0.115.0 uvicorn==0.30.6 sqlalchemy==1.4.54 pyopenssl==24.2.1 boto3==1.34.162 pytest==7.4.4",
        "import fastapi, sqlalchemy, OpenSSL.SSL; fastapi.FastAPI(); sqlalchemy.create_engine('sqlite://').execute('select 1')",
    ),
    "fastapi-0.128": (
        "fastapi==0.128.0 uvicorn==0.40.0 pyjwt==2.10.1 boto3==1.42.20 pytest==9.0.2",
        "import fastapi; fastapi.FastAPI().openapi()",
    ),
    "django-4.2-boto3-crt-1.35": (
        "django==4.2.16 click==8.1.7 boto3[crt]==1.35.36 pytest==8.3.3",
        "import awscrt, django.conf, django.core.wsgi as wsgi; django.conf.settings.configure(); wsgi.get_wsgi_application()",
    ),
}
"""The requirements of each project, and a program that starts its application."""
SURVEY = """
import json, botocore.compat, urllib3.util.request
from importlib import metadata, util
versions = {one.name.lower(): one.version for one in metadata.distributions()}
behavior = [botocore.compat.HAS_CRT, urllib3.util.request.ACCEPT_ENCODING, bool(util.find_spec("uvloop"))]
print(json.dumps([versions, behavior]))
"""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    folder = tmp_path_factory.mktemp("dist")
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder, cwd=ROOT)
    (built,) = folder.glob("*.whl")
    return built


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("project", PROJECTS)
def test_the_wheel_changes_nothing_and_the_readmes_test_passes(
    project, wheel, tmp_path, monkeypatch
):
    monkeypatch.syspath_prepend(ROOT / "tools")
    import package_sources
    from uv_program import Uv

    requirements, application = PROJECTS[project]
    python, uv = tmp_path / "venv/bin/python", Uv()
    uv.run("the project", "venv", "--python", sys.executable, tmp_path / "venv")
    uv.run("the project", "pip", "install", "--python", python, "pip", *requirements.split())
    environment = package_sources.pip_environment(package_sources.pip_settings())
    place = {"cwd": tmp_path, "env": environment | {"PYTHONDONTWRITEBYTECODE": ""}}
    versions, behavior = json.loads(run(python, "-c", SURVEY, **place))
    assert ("awscrt" in versions) == ("[crt]" in requirements)

    run(python, "-m", "pip", "install", "--no-compile", wheel, **place)

    versions_after, behavior_after = json.loads(run(python, "-c", SURVEY, **place))
    assert {name: versions_after.get(name) for name in versions} == versions
    assert versions_after.get("awscrt") == versions.get("awscrt")
    assert behavior_after == behavior
    run(python, "-m", "pip", "check", **place)
    run(python, "-c", application, **place)
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    example = re.search(r"(?ms)^```python pytest\n(.*?)^```$", readme)[1]
    (tmp_path / "test_report.py").write_text(example, encoding="utf-8")
    assert "1 passed" in run(python, "-m", "pytest", f"--basetemp={tmp_path / 'tmp'}", **place)
