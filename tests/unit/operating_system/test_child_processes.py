"""Child processes. The launcher cannot be stopped again, so its test needs a process of its own."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import uvloop

from objstore.operating_system.child_processes import Child

_PROGRAM = """
import asyncio, os, signal, subprocess, sys
from contextlib import closing
from objstore.operating_system.child_processes import Child, start_launcher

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


def test_reading_the_output_closes_no_descriptor_of_another_thread():
    """A thread that opens a file gets the lowest free number, which can be the one that the pipe has just had."""
    is_done, errors = threading.Event(), []

    def open_files():
        while not is_done.is_set():
            descriptor = os.open(os.devnull, os.O_RDONLY)
            try:
                os.fstat(descriptor)
                os.close(descriptor)
            except OSError as error:
                errors.append(error)

    async def read_outputs():
        for _ in range(100):
            child = Child(["echo", "text"], stdout=subprocess.PIPE)
            with closing(await child.open_output()):
                assert await child.output.read() == b"text\n"
                await child.wait()

    with ThreadPoolExecutor(1) as pool:
        pool.submit(open_files)
        try:
            uvloop.run(read_outputs())
        finally:
            is_done.set()
    assert errors == []
