"""The AWS CLI without its start-up time: each command is a fork of a process that has imported it and parsed its S3 models.

Run with the Python of the clients' environment. It reads one JSON request per line, and prints each exit code.
The snippets in tests/e2e/test_clients_docs.py run the installed `aws` program.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import sys
from functools import cache
from pathlib import Path

from awscli import clidriver
from botocore.loaders import JSONFileLoader


def preload() -> None:
    """A fork changes only its own copy of the parsed files."""
    load = cache(JSONFileLoader().load_file)
    JSONFileLoader.load_file = lambda _, path: load(path)
    loader = clidriver.create_clidriver().session.get_component("data_loader")
    for name in ("endpoints", "partitions"):
        loader.load_data(name)
    for name in ("service-2", "endpoint-rule-set-1"):
        loader.load_service_model("s3", name)


def run(request: dict) -> None:
    signal.alarm(request["deadline_s"])
    for number, path in enumerate(request["streams"]):
        with Path(path).open("wb" if number else "rb") as file:
            os.dup2(file.fileno(), number)
    os.chdir(request["folder"])
    models = os.environ["AWS_DATA_PATH"]  # The CLI sets it on import.
    os.environ.clear()
    os.environ.update(request["environment"], AWS_DATA_PATH=models)
    sys.argv = request["command"]
    code = clidriver.main()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code or 0)


if __name__ == "__main__":
    gc.disable()
    preload()
    for line in sys.stdin:
        if (pid := os.fork()) == 0:
            run(json.loads(line))
        os.write(1, b"%d\n" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
