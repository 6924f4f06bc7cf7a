"""The event loop for all objstore processes: uvloop if it is installed, otherwise asyncio's selector loop.

asyncio's default on Windows cannot watch a socket for readability, which the listener needs.
"""

from __future__ import annotations

import asyncio
from typing import Final

from objstore.operating_system import machine

__all__ = ["new_event_loop"]

_THREADS: Final = 16
"""For what is done now and then."""


def new_event_loop() -> asyncio.AbstractEventLoop:
    loop: asyncio.AbstractEventLoop
    try:
        import uvloop  # noqa: PLC0415 - not every interpreter has it
    except ImportError:
        loop = asyncio.SelectorEventLoop(machine.new_selector())
    else:
        loop = uvloop.new_event_loop()
    loop.set_default_executor(machine.ThreadPool(_THREADS, thread_name_prefix="loop"))
    return loop
