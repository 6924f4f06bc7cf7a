"""What a program meets at its very beginning: early signals, and streams that somebody closed."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

PROGRAM = """
import os, signal, sys, time, types
process_id = os.getpid()
if sys.argv[1] == "first":
    os.getpid = lambda: 1
def load():
    signal.raise_signal(int(sys.argv[2]))
    time.sleep(30)
sys.modules["objstore.cli.main"] = types.SimpleNamespace(main=load)
from objstore.cli.entry import main
main()
"""


def end_of(*how):
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *map(str, how)],
        capture_output=True,
        timeout=20,
        check=False,
        start_new_session=True,
    )
    assert done.stderr == b""
    return done.returncode


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_an_early_signal_ends_the_process_without_a_traceback(number):
    """The first process of a container gets only signals that it handles: it would run on until it was killed."""
    assert end_of("first", int(number)) == 128 + number
    assert end_of("other", int(number)) == -number


def test_the_entry_point_imports_little_before_it_handles_signals():
    """The platform layer alone takes 0.15 s to import. A container would lose a SIGTERM in that time."""
    program = "import sys, objstore.cli.entry; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60).split()
    ours = {name for name in loaded if name.startswith("objstore.")}
    assert ours == {"objstore.cli", "objstore.cli.entry", "objstore.cli.eval_guard"}


STREAMS = """
import os, sys, types
def load():
    print("nowhere", file=sys.stderr)
    found = [os.readlink(f"/proc/self/fd/{number}") for number in range(3)]
    with open(sys.argv[1], "w") as told:
        told.write(" ".join(found))
sys.modules["objstore.cli.main"] = types.SimpleNamespace(main=load)
from objstore.cli.entry import main
main()
"""


def test_closed_streams_lead_nowhere(tmp_path):
    """Files of the store would get their numbers: the event loop aborts on closing one, and a library could write into it."""
    told = tmp_path / "told"
    command = 'exec "$0" -c "$1" "$2" <&- >&- 2>&-'
    subprocess.run(
        ["sh", "-c", command, sys.executable, STREAMS, str(told)], timeout=600, check=True
    )
    assert told.read_text().split() == ["/dev/null"] * 3
