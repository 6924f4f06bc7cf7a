"""Which Pythons the wheel is tried with."""

from __future__ import annotations

import sys


def test_every_named_version_can_be_the_newest(capsys):
    """A promise of the package that no machine tries is worth nothing; one that cannot be tried here is said aloud."""
    import smoke

    names = smoke.named_versions()
    assert names == [f"3.{minor}" for minor in range(11, 11 + len(names))]
    ours = "{}.{}".format(*sys.version_info)
    assert smoke.first_found(["3.99", ours, "3.98"]) == sys.executable
    assert capsys.readouterr().out == "smoke: no Python 3.99 on this machine: NOT tested with it\n"
