"""Memory that bodies pass through is kept, not cleared anew for each of them."""

from __future__ import annotations

import subprocess
import sys

from objstore.server.process.allocator import keep_freed_memory
from tests.needs import require

PROGRAM = """
import resource, sys
from objstore.server.process.allocator import keep_freed_memory
if sys.argv[1] == "kept":
    keep_freed_memory()
faults = lambda: resource.getrusage(resource.RUSAGE_SELF).ru_minflt
def use():
    for _ in range(20):
        held = [bytearray(200_000) for _ in range(20)]
        del held
use()
before = faults()
use()
print(faults() - before)
"""


def faults(how):
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, how], capture_output=True, check=True, text=True
    )
    return int(done.stdout)


def test_freed_memory_is_not_fetched_again():
    """Twenty pieces at a time, as many uploads hold them: their pages are touched for the first time once only."""
    require("glibc")
    assert faults("kept") < faults("default") / 10


def test_c_library_without_mallopt_is_left_unchanged(monkeypatch):
    monkeypatch.setattr("objstore.operating_system.machine.memory.C_LIBRARY", object())
    assert keep_freed_memory() is False


def test_settled_objects_are_not_looked_at_again():
    """The collector went through the whole start again and again, and looked for circles that requests do not leave."""
    program = """
import gc
from objstore.server.process.allocator import settle_objects
settle_objects()
assert gc.get_freeze_count() > 1_000
class Node: pass
def circles(count):
    for _ in range(count):
        node = Node()
        node.itself = node
before = gc.get_stats()[0]["collections"]
circles(5_000)
assert gc.get_stats()[0]["collections"] == before
circles(50_000)
assert gc.get_stats()[0]["collected"] > 10_000
"""
    subprocess.run([sys.executable, "-c", program], check=True)
