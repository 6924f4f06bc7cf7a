"""The example setup file, and a check that a server has applied it."""

from __future__ import annotations

import pytest

from tests.needs import ROOT

EXAMPLE = ROOT / "deploy/setup/setup.toml"
SECRETS = {"APP_SECRET_KEY": "secret-of-app", "ANALYST_SECRET_KEY": "secret-of-analyst"}


def check_example(network, url):
    app, analyst = zip(("app", "analyst"), SECRETS.values(), strict=True)
    network.s3(f"{url}/uploads/key", put=b"content", keys=app)
    assert network.s3(f"{url}/uploads/key", keys=analyst) == b"content"
    for bucket, keys in (("reports", app), ("uploads", analyst)):
        with pytest.raises(AssertionError, match="error: 403"):
            network.s3(f"{url}/{bucket}/key", put=b"", keys=keys)
