"""Trying the README's commands on new machines: what those get from the machine that makes them."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

TOOLS = Path(__file__).parents[3] / "tools"


@pytest.fixture
def fresh_machines(monkeypatch):
    """The script as a module."""
    monkeypatch.syspath_prepend(TOOLS)
    for name in ("bootstrap", "client_programs", "fresh_machines"):
        monkeypatch.delitem(sys.modules, name, raising=False)
    import fresh_machines

    return fresh_machines


def test_packages_of_another_release_come_from_the_same_places(fresh_machines, monkeypatch):
    """A mirror that this machine was given is the one that it reaches; sources without a release of Debian are no help."""
    listed = "deb {0} bookworm main\ndeb {0} bookworm-updates main\ndeb {0} stable main\n"
    listed = listed.format("http://mirror.test/debian")
    monkeypatch.setattr(fresh_machines, "_run", lambda *_: listed)
    told = {"VERSION_CODENAME": "bookworm"}
    monkeypatch.setattr(fresh_machines.platform, "freedesktop_os_release", lambda: told)
    assert fresh_machines.sources("13") == [
        "deb http://mirror.test/debian trixie main",
        "deb http://mirror.test/debian trixie-updates main",
    ]
    told["VERSION_CODENAME"] = "noble"
    with pytest.raises(fresh_machines.FreshMachineError, match="no source of Debian"):
        fresh_machines.sources("13")


def test_only_what_fetches_packages_has_the_network(fresh_machines, monkeypatch, tmp_path):
    """A command of the README that quietly needs the network again is not right on a machine that was set up."""
    certificates = tmp_path / "certificates.pem"
    monkeypatch.setenv("PIP_CERT", str(certificates))
    fetching = fresh_machines.inside(tmp_path, "newcomer", is_alone=False)
    assert f"--ro-bind-try {certificates} {certificates}" in " ".join(fetching)
    assert "--unshare-net" not in fetching
    alone = fresh_machines.inside(tmp_path, "newcomer", is_alone=True)
    assert "--unshare-net" in alone
    assert str(certificates) not in alone
