#!/usr/bin/env python3
"""Does what the README tells a newcomer first: `make run` in a terminal, an object stored and read, Ctrl-C.

    python3 tools/first_steps.py

Run it in a checkout without data, where port 9000 is free. Prints what the terminal shows; ends with 0 when all of it went well,
or says what did not and ends with 1.
"""

from __future__ import annotations

import os
import pty
import select
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
ENDPOINT = "http://127.0.0.1:9000"
READY_S = 900
"""A first start fetches and compiles everything."""
END_S = 30
CTRL_C = b"\x03"


def main() -> int:
    """Take the steps; return the exit code."""
    process, terminal = pty.fork()
    if process == 0:
        os.chdir(ROOT)
        os.execvp("make", ["make", "run"])
    try:
        banner = read_terminal(terminal, READY_S, until="\nEND")
        if "is ready" not in banner:
            return _fail("the server did not become ready")
        status = ready_status()
        if status != 200:
            return _fail(f"/_/health/ready answered {status}")
        if subprocess.run(["sh", "-e", "-c", commands(banner)], check=False).returncode:
            return _fail("no object could be stored and read")
        os.write(terminal, CTRL_C)
        read_terminal(terminal, END_S)
        if ready_status():
            return _fail(f"the server still answers {END_S} s after Ctrl-C")
    finally:
        os.close(terminal)
        os.waitpid(process, 0)
    print("first steps: served, stored an object, read it and ended with Ctrl-C", flush=True)
    return 0


def commands(banner: str) -> str:
    """Return what the banner says to type, without the aws command, which a new machine lacks."""
    typed = banner.replace("\r", "").partition("another terminal:")[2]
    return typed.partition("then with")[0] + typed.partition("and boto3:")[2]


def read_terminal(terminal: int, seconds: float, until: str | None = None) -> str:
    """Print and return what the terminal shows, up to a text, the end of the programs in it or the end of the time."""
    shown, end = "", time.monotonic() + seconds
    while until is None or until not in shown:
        if not select.select([terminal], [], [], max(0, end - time.monotonic()))[0]:
            break
        try:
            more = os.read(terminal, 65_536).decode("utf-8", "replace")
        except OSError:  # Linux says so when nobody has the terminal any more.
            break
        print(more, end="", flush=True)
        shown += more
    return shown


def ready_status() -> int:
    """Return what the server says about being ready; 0 where none answers."""
    try:
        with urllib.request.urlopen(f"{ENDPOINT}/_/health/ready", timeout=END_S) as answer:
            return int(answer.status)
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return 0


def _fail(text: str) -> int:
    print(f"first steps: {text}", file=sys.stderr, flush=True)
    return 1


if __name__ == "__main__":
    sys.exit(main())
