"""The file with the console's OIDC client secrets."""

from __future__ import annotations

import asyncio

from objstore.server.gateway.issuer_secrets import secret_for


def test_each_issuer_gets_its_own_secret(tmp_path) -> None:
    """Sending a secret to another issuer would disclose it."""
    file = tmp_path / "secrets"
    file.write_text(
        "# who has the console\n\nhttps://a.example/realm/ first one\nhttps://a.example x\n"
    )
    wanted = {
        "https://a.example/realm": "first one",
        "https://a.example/": "x",
        "https://a.example/realm2": "",
    }
    for issuer, secret in wanted.items():
        assert asyncio.run(secret_for(file, issuer)) == secret
    assert asyncio.run(secret_for(None, "https://a.example")) == ""
