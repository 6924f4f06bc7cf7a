"""Entry point for the workers of a `WarmServer`: a fresh process with the same constant overrides as its main process."""

from __future__ import annotations

import json
import os

from objstore.server.workers.entry import main
from tests.kit.machines.warm_server import TUNED, tune

if __name__ == "__main__":
    tune(json.loads(os.environ[TUNED]))
    main()
