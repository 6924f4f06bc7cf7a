"""Installation of Java libraries from Maven Central."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from pathlib import Path


def _dependency(artifact: str) -> str:
    parts = zip(
        ("groupId", "artifactId", "version", "classifier"), artifact.split(":"), strict=False
    )
    return f"<dependency>{''.join(f'<{tag}>{text}</{tag}>' for tag, text in parts if text)}</dependency>"


def fetch_jars(artifacts: Iterable[str], jars: Path) -> None:
    """Copy artifacts, each `GROUP:NAME:VERSION[:CLASSIFIER]`, and their dependencies into a directory."""
    project = (
        "<project><modelVersion>4.0.0</modelVersion><groupId>invalid</groupId><artifactId>suite</artifactId><version>1</version>"
        f"<dependencies>{''.join(map(_dependency, artifacts))}</dependencies></project>"
    )
    stamp = jars / "installed"
    if stamp.exists() and stamp.read_text() == project:
        return
    jars.mkdir(parents=True, exist_ok=True)
    for stale in jars.glob("*.jar"):
        stale.unlink()
    (jars / "pom.xml").write_text(project)
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
    command = ["mvn", "--batch-mode", "--quiet", goal, f"-DoutputDirectory={jars}"]
    subprocess.run(command, cwd=jars, check=True)
    stamp.write_text(project)
