"""Copies the version of the package into the Helm chart, which Helm also installs directly from a checkout."""

from __future__ import annotations

import re
from pathlib import Path

from objstore import __version__

if __name__ == "__main__":
    path = Path("deploy/helm/objstore/Chart.yaml")
    text = path.read_text(encoding="utf-8")
    text = re.sub(r"(?m)^(version|appVersion): .*$", rf"\1: {__version__}", text)
    path.write_text(text, encoding="utf-8")
