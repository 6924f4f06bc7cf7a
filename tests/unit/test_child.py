"""Children of a process that has started the launcher. It cannot be stopped again, so the test needs a process of its own."""

from __future__ import annotations

import subprocess
import sys

_PROGRAM = """
import asyncio, os, signal, subprocess, sys
from contextlib import closing
from objstore.child import Child, start_launcher

REPORT = "import os, signal, sys; print(os.read(int(sys.argv[1]), 9), signal.pthread_sigmask(signal.SIG_BLOCK, []))"

async def main():
    start_launcher()
    for _ in range(2):
        reading, writing = os.pipe()
        os.write(writing, b"passed")
        child = Child([sys.executable, "-c", REPORT, str(reading)], pass_fds=[reading], stdout=subprocess.PIPE)
        with closing(await child.open_output()):
            print((await child.output.read()).decode().strip(), await child.wait())
    try:
        Child(["/no/such/program"], stdout=subprocess.PIPE)
    except FileNotFoundError:
        print("not found")

asyncio.run(main())
"""


def test_the_launcher_passes_descriptors_and_errors_and_blocks_no_signal():
    output = subprocess.check_output([sys.executable, "-c", _PROGRAM], text=True, timeout=60)
    assert output.splitlines() == ["b'passed' set() 0", "b'passed' set() 0", "not found"]
