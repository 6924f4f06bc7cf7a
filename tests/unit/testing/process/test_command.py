"""How the settings of a test's server differ from those of a real one."""

from __future__ import annotations

import gc
import os
from types import SimpleNamespace

from objstore.config.settings import build_settings
from objstore.operating_system import machine
from objstore.testing.process import command
from objstore.testing.process.command import with_connection_limit


def test_few_files_are_enough_for_tests(monkeypatch):
    """Containers and batch jobs may open 1,024: nobody who tests knows about `connections_max`. What was asked for stays."""
    monkeypatch.setattr(machine, "highest_open_files_limit", lambda: 1_024)
    assert 500 < with_connection_limit(build_settings({})).listen.connections_max < 1_024
    assert with_connection_limit(build_settings({"connections_max": 9})).listen.connections_max == 9
    monkeypatch.setattr(machine, "highest_open_files_limit", lambda: 1 << 20)
    assert with_connection_limit(build_settings({})) == build_settings({})


def test_memory_is_collected_once_the_server_is_ready(monkeypatch):
    """A start goes without; a server that went on like that would grow all through a long session."""
    told = []

    def serve_command(serve):
        return lambda: serve((), None)

    def run_node(_settings, _open_node, *, announce):
        gc.disable()
        announce("ready")
        told.append(gc.isenabled())
        gc.enable()

    monkeypatch.setattr(command, "run_command", lambda serve: serve())
    monkeypatch.setattr(command, "serve_command", serve_command)
    monkeypatch.setattr(command, "read_settings", lambda *_: build_settings({}))
    monkeypatch.setattr(command.launch, "announce", told.append)
    monkeypatch.setattr(command, "run_node", run_node)
    command.run(SimpleNamespace(send=lambda **message: told.append(message)))
    assert told == ["ready", {"ready": True, "pid": os.getpid()}, True]
