"""The `sitecustomize.py` of a command that is killed with SIGKILL just before one of its changes to files.

A step is the kind of change and the name of the file, with numbers and IDs replaced. The variables are:

    STEPS_LOG     a file that gets a line for each step
    KILL_AT       optional: a count and a step, as in `3 os.link shard`
    OTHER_DISK    a directory that behaves like another filesystem: no hard link leads into it or out of it
"""

import errno
import os
import re
import signal
import sys
import tempfile
import threading
from collections import Counter
from pathlib import PurePath

TARGET_ARGUMENT = {"open": 0, "os.remove": 0, "os.rmdir": 0, "os.rename": 1, "os.link": 1}
VARYING = re.compile(r"^tmp\w{8}$|scratch-\w+|[0-9a-f]{6,}|[0-9][0-9a-f]*|^[0-9a-f]+$")
LOG = os.open(os.environ["STEPS_LOG"], os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
KILL_AT, OTHER_DISK = os.environ.get("KILL_AT"), os.environ["OTHER_DISK"]
counts, lock = Counter(), threading.RLock()


def step_of(event, path):
    name = "shard" if "shards" in path.parts[-3:-1] else path.name
    return f"{event} {VARYING.sub('N', name)}"


def on_event(event, arguments):
    if event not in TARGET_ARGUMENT or isinstance(target := arguments[TARGET_ARGUMENT[event]], int):
        return
    if event == "open" and not arguments[2] & os.O_CREAT:
        return
    path = PurePath(os.fsdecode(target))
    if "__pycache__" in path.parts:
        return
    if event == "os.link":
        source = PurePath(os.fsdecode(arguments[0]))
        if source.is_relative_to(OTHER_DISK) != path.is_relative_to(OTHER_DISK):
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
    step = step_of(event, path)
    with lock:
        counts[step] += 1
        if f"{counts[step]} {step}" == KILL_AT:
            os.kill(os.getpid(), signal.SIGKILL)
        os.write(LOG, f"{step}\n".encode())


tempfile.gettempdir()  # The first call creates a file with a random name.
sys.addaudithook(on_event)
