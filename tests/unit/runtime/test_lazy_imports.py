"""A running server has loaded every module that it can need, so that an in-place upgrade cannot mix releases."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

import objstore
from objstore.runtime import lazy_imports
from objstore.testing import S3Server
from tests.kit.waiting import wait_until

ROOT = Path(objstore.__file__).parent
NOT_IN_A_SERVER = (
    "backup/creating/verify_and_record.py",
    "backup/creating/stores.py",
    "cli/",
    "importer/",
    "testing/",
)
DURING_THE_START = (
    "cffi",
    "urllib.request",
    "uvloop",
    "objstore.cluster.cluster_time",
    "objstore.cluster.control.proxy_store",
    "objstore.etcd.initial_members",
    "objstore.config.control_address",
    "objstore.iam.ldap.users",
    "objstore.config.minio",
    "objstore.importer.minio",
    "objstore.importer.run",
    "objstore.minio_takeover",
    "objstore.node_management.local.drive_registration",
    "objstore.server.node",
    "objstore.testing.process.throwaway",
    "objstore.integrity.live_copy_repair",
    "objstore.node_management.joining.auto_encryption",
    "objstore.metadata.workers.",
    "objstore.observability.audit_writer",
    "objstore.observability.otel",
    "objstore.outbound.ldap",
    "objstore.server.backends.",
    "objstore.server.gateway.audit_log",
    "objstore.server.worker_setup",
    "objstore.server.workers.",
)
"""Prefixes of the modules that a server imports either during its start or never."""
EXTRAS = {"aio_pika", "aiokafka", "nats", "redis"}
INDENTED_IMPORT = re.compile(r"\n +(from \S+ )?import ")

RECORDER = """
import os, sys

class Recorder:
    @staticmethod
    def find_spec(name, path=None, target=None):
        with open(os.environ["IMPORT_LOG"], "a") as log:
            log.write(f"{os.getpid()} {name}\\n")

sys.meta_path.insert(0, Recorder)
"""


@pytest.fixture(scope="module")
def deferred():
    """The modules that server code imports inside functions or by name."""
    found = {
        f"objstore.outbound.senders.{path.stem}" for path in ROOT.glob("outbound/senders/[!_]*.py")
    }
    for path in ROOT.rglob("*.py"):
        if not path.relative_to(ROOT).as_posix().startswith(NOT_IN_A_SERVER):
            text = path.read_text()
            if INDENTED_IMPORT.search(text):  # Parsing every file is slow.
                found.update(imports_in_functions(ast.parse(text)))
    return {name for name in found if not name.startswith(DURING_THE_START)}


def imports_in_functions(tree):
    for function in ast.walk(tree):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            for node in ast.walk(function):
                if isinstance(node, ast.Import):
                    yield from (alias.name for alias in node.names)
                elif isinstance(node, ast.ImportFrom) and node.module:
                    yield node.module


def test_preload_covers_every_deferred_module_and_no_extra(deferred):
    program = (
        "import sys, objstore.server.serve; from objstore.runtime.lazy_imports import *; "
        "preload(REQUEST_MODULES + MAIN_PROCESS_MODULES); print(*sys.modules)"
    )
    loaded = set(subprocess.check_output([sys.executable, "-c", program], text=True).split())
    proxies = {
        value._name
        for value in vars(lazy_imports).values()
        if type(value) is lazy_imports._LazyModule
    }
    listed = {*lazy_imports.REQUEST_MODULES, *lazy_imports.MAIN_PROCESS_MODULES}
    assert "objstore.integrity.scrub.run" in deferred
    assert (deferred | proxies | listed) - loaded == EXTRAS | {"cramjam"}


def test_lazy_libraries_are_imported_only_under_their_lock(deferred):
    """The first scrape after a start failed when it met the preloading thread in a circular import."""
    unlocked = {name for name in deferred if not name.startswith("objstore.")}
    assert unlocked <= {"apsw", "importlib"}


@pytest.mark.system
def test_idle_server_preloads_deferred_modules_and_workers_stay_small(tmp_path, deferred):
    (tmp_path / "sitecustomize.py").write_text(RECORDER)
    log = tmp_path / "imports.log"

    def imports():
        by_process = defaultdict(set)
        for line in log.read_text().splitlines():
            process, _, name = line.partition(" ")
            by_process[process].add(name)
        return list(by_process.values())

    def workers():
        return [names for names in imports() if "objstore.server.workers.process" in names]

    environment = {"PYTHONPATH": str(tmp_path), "IMPORT_LOG": str(log), "OBJSTORE_WORKERS": "2"}
    with S3Server([tmp_path / "data"], environment=environment):
        wait_until(
            lambda: any(deferred | {"aiohttp"} <= names for names in imports()),
            "the main process to preload",
        )
        wait_until(
            lambda: any({"jwt", "objstore.api.minio.app"} <= names for names in workers()),
            "a worker to preload",
        )
    assert not any(names & {"aiohttp", "prometheus_client", "starlette"} for names in workers())
