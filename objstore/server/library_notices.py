"""Banner notices about installed libraries that have known security faults, or are slow.

The wheel accepts old libraries, so that installing it changes nothing in a project under test. That is harmless on loopback. A
server that other machines can reach says what to upgrade. The locked installations get no notice.
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from typing import Final, NamedTuple

from objstore.config.addresses import parse_address
from objstore.config.settings import ListenSettings
from objstore.observability.versions import installed_version

__all__ = ["SECURITY_FIXES", "library_notices"]


class _Fix(NamedTuple):
    library: str
    version: str
    subject: str


SECURITY_FIXES: Final = (
    _Fix("aiohttp", "3.13.4", "parsing and decompression of HTTP messages"),
    _Fix("cryptography", "46.0.7", "checks of public keys and buffers"),
    _Fix("httptools", "0.6.4", "malformed header names, which allow request smuggling"),
    _Fix("pyjwt", "2.15.0", "parsing of tokens"),
    _Fix("starlette", "1.3.1", "parsing of Host and Range headers and of forms"),
)
"""The last release of each library with a security fix in a part that handles input from the network."""


def library_notices(listen: ListenSettings) -> Iterator[str]:
    """Yield the notices. With only loopback addresses, no version is looked up."""
    addresses = filter(None, (listen.address, listen.console_address))
    if all(parse_address(address).is_loopback for address in addresses):
        return
    faulty = {fix: found for fix in SECURITY_FIXES if (found := _older(fix))}
    if faulty:
        named = "; ".join(f"{fix.library} {found} ({fix.subject})" for fix, found in faulty.items())
        yield (
            f"SECURITY      This server listens on the network, and these libraries have known security faults: {named}. "
            f"Upgrade them, and restart:\n{_install_command(*(f'{fix.library}>={fix.version}' for fix in faulty))}"
        )
    if not installed_version("awscrt"):  # The only library of the extra that every platform has.
        yield (
            "Speed         Requests, checksums and encryption are faster with the extra `speed`:\n"
            + _install_command("objstore[speed]")
        )


def _older(fix: _Fix) -> str | None:
    """Return the installed version if it lacks the fix."""
    found = installed_version(fix.library)
    return found if found and _release(found) < _release(fix.version) else None


def _release(version: str) -> tuple[int, ...]:
    """Return the first three numbers. Suffixes, such as a distribution's, do not count."""
    numbers = re.split(r"[^0-9.]", version, maxsplit=1)[0].split(".")
    return (*(int(number) for number in numbers if number), 0, 0, 0)[:3]


def _install_command(*requirements: str) -> str:
    """Return a command for this environment. Those that uv creates have no pip. Double quotes also work on Windows."""
    python = shlex.quote(sys.executable)
    program = (
        f"{python} -m pip install" if find_spec("pip") else f"uv pip install --python {python}"
    )
    return " ".join([program, *(f'"{requirement}"' for requirement in requirements)])
