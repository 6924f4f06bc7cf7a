"""The locked runtime dependencies, as a CycloneDX list and in a vulnerability audit (`make audit`).

uv exports and audits only projects that have a `uv.lock`, so this module writes one from the pins of `otel.lock`. That lock is
`run.lock` plus the extras of the container image. uv does not know the web console's vendored library, which is added here.

The audit exits with 0 if it found no vulnerability, with 1 if it found one, and with 2 if it could not check everything.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
import tempfile
from http.client import HTTPException
from pathlib import Path
from urllib.request import Request, urlopen

import vendor
from refusals import SetupError
from uv_program import Uv

ROOT = Path(__file__).resolve().parent.parent
SERVICE_URL = "https://api.osv.dev"
KNOWN_VULNERABLE = ("PyPI", "jinja2", "2.4.1")
"""A database that has no advisory for this release is empty, and would report every package as clean."""
TIMEOUT_S = 60
WAIVERS: dict[str, str] = {}
"""The IDs of advisories that do not fail the audit, each with the reason why it does not affect objstore."""


def pins(root: Path) -> dict[str, str]:
    """Return the version of each locked runtime package."""
    lock = (root / "requirements/otel.lock").read_text(encoding="utf-8")
    return dict(re.findall(r"(?m)^([\w.-]+)==(\S+)", lock))


def uv_on_pins(root: Path, version: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a uv command on a project that has exactly the pinned packages. It contacts no package index."""
    packages = pins(root)
    project = f'name = "objstore"\nversion = "{version}"\n'
    names = ", ".join(f'{{ name = "{name}" }}' for name in packages)
    lock = 'version = 1\nrequires-python = ">=3.11"\n'
    lock += f'[[package]]\n{project}source = {{ virtual = "." }}\ndependencies = [{names}]\n'
    for name, pinned in packages.items():
        lock += f'[[package]]\nname = "{name}"\nversion = "{pinned}"\n'
        lock += 'source = { registry = "https://pypi.org/simple" }\n'
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "pyproject.toml").write_text(f"[project]\n{project}", encoding="utf-8")
        Path(folder, "uv.lock").write_text(lock, encoding="utf-8")
        return Uv().call(*arguments, "--frozen", "--no-index", "--no-cache", "--project", folder)


def bill_of_materials(root: Path, version: str) -> str:
    """Return the CycloneDX document of a source tree."""
    done = uv_on_pins(root, version, "export", "--format", "cyclonedx1.5")
    if done.returncode:
        raise SetupError(f"uv cannot export the dependency list:\n{done.stderr}")
    document = json.loads(done.stdout)
    purl = f"pkg:npm/{vendor.NAME}@{vendor.VERSION}"
    library = {"type": "library", "name": vendor.NAME, "version": vendor.VERSION}
    document["components"].append(library | {"bom-ref": purl, "purl": purl})
    for entry in document["dependencies"]:
        if entry["ref"] == document["metadata"]["component"]["bom-ref"]:
            entry["dependsOn"].append(purl)
    return json.dumps(document, indent=2) + "\n"


def advisories(url: str, ecosystem: str, name: str, version: str) -> list[str]:
    """Return the IDs of the advisories that an OSV service has for one release of a package."""
    query = {"package": {"ecosystem": ecosystem, "name": name}, "version": version}
    body = json.dumps({"queries": [query]}).encode()
    request = Request(f"{url}/v1/querybatch", body, {"Content-Type": "application/json"})
    with urlopen(request, timeout=TIMEOUT_S) as response:
        (result,) = json.load(response)["results"]
    return [advisory["id"] for advisory in result.get("vulns", ())]


def audit(url: str, waivers: dict[str, str]) -> bool:
    """Print the known vulnerabilities, and return whether any has no waiver."""
    if not advisories(url, *KNOWN_VULNERABLE):
        raise SetupError("the database has no advisory for a release that is known to have some")
    for advisory, reason in waivers.items():
        print(f"audit: WAIVED {advisory}: {reason}")
    vendored = sorted(advisories(url, "npm", vendor.NAME, vendor.VERSION) - waivers.keys())
    for advisory in vendored:
        print(f"{vendor.NAME} {vendor.VERSION}: {advisory}")
    ignored = [f"--ignore={advisory}" for advisory in waivers]
    # Without the slash, uv drops the last segment of the URL's path.
    done = uv_on_pins(ROOT, "0", "audit", "--service-url", f"{url}/", *ignored)
    if done.returncode not in {0, 1}:
        raise SetupError(f"`uv audit` failed:\n{done.stderr.strip()}")
    print(done.stdout, end="", flush=True)
    return bool(vendored or done.returncode)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="make audit", description=__doc__.splitlines()[0])
    parser.add_argument("--service-url", default=SERVICE_URL, help="default: %(default)s")
    url = parser.parse_args(arguments).service_url.rstrip("/")
    try:
        is_vulnerable = audit(url, WAIVERS)
    except (SetupError, OSError, HTTPException) as error:
        print(f"audit: NOT CHECKED against {url}: {error}", file=sys.stderr)
        return 2
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        print(f"audit: NOT CHECKED: {url} is not an OSV service: {error!r}", file=sys.stderr)
        return 2
    outcome = "FOUND known vulnerabilities" if is_vulnerable else "no known vulnerabilities"
    waived = f", apart from {len(WAIVERS)} waived" if WAIVERS else ""
    print(f"audit: {outcome} in {len(pins(ROOT))} Python packages and {vendor.NAME}{waived}")
    return int(is_vulnerable)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
