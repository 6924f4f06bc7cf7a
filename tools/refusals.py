"""Setup error messages: one sentence with the cause and the remedy."""

from __future__ import annotations

import os
import re
import sys

REMEDIES = (
    (r"Permission denied|Read-only file system", "clone into a writable directory"),
    (r"No space left|Disk quota", "free 1 GB there, then run the same command again"),
    (
        r"[Cc]onnect|[Tt]imed? ?out|retries|fetch|resolution|not known",
        "check the network and pip's index and proxy settings, then run the same command again",
    ),
)


class SetupError(Exception):
    """The environment cannot be made; the text says why and what to do."""


def explain(what: str, cause: str) -> SetupError:
    """Return the refusal for a cause that another program or the system told."""
    remedy = next(
        (text for pattern, text in REMEDIES if re.search(pattern, cause)),
        "fix this, then run the same command again",
    )
    return SetupError(f"{what}: {cause.rstrip('.')}: {remedy}")


def cause_of(output: str) -> str:
    """Find the cause in what uv or pip wrote: what was tried, and the last thing that was in the way.

    uv tells a chain; pip the connections that broke, before it claims that there is no such package.
    """
    chain = re.findall(r"^(?:error| +cause| +Caused by): (.+)$", output, re.MULTILINE)
    if tried := [cause for cause in chain if "retries" not in cause]:
        return ": ".join(dict.fromkeys([tried[0], tried[-1].rpartition(": ")[2]]))
    if broken := re.findall(r"connection broken by '.*?([^:]+?)'?\)?': /", output):
        return broken[-1].strip()
    refused = re.findall(r"^ERROR: (.+)$", output, re.MULTILINE)
    return (refused or output.strip().splitlines()[-1:] or ["no reason was given"])[0]


def administrator(command: str) -> str:
    """Return a command of the distribution as this user has to type it."""
    return command if os.geteuid() == 0 else f"sudo {command}"


def say(text: str) -> None:
    """Tell what is being done."""
    print(f"setup: {text}", file=sys.stderr, flush=True)
