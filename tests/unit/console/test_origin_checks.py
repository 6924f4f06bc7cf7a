"""Ports do not separate cookies: a request of a page elsewhere comes with the session, and is refused all the same."""

from __future__ import annotations

import pytest

from objstore.console.answers import Refusal
from objstore.console.origin_checks import require_own_origin, require_page
from tests.unit.console.conftest import request_of


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"origin": "http://127.0.0.1:9001"},
        {"sec-fetch-site": "same-origin", "origin": "https://console.example"},
        {"sec-fetch-site": "none"},
        {"origin": "https://console.example", "x-forwarded-host": "console.example"},
    ],
)
def test_the_page_itself_is_heard(headers) -> None:
    """Also behind a proxy that calls the server by another name than the browser does."""
    require_own_origin(request_of("POST", headers=headers))


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "http://127.0.0.1:9000"},
        {"origin": "http://evil.example"},
        {"origin": "null"},
        {"origin": "http://127.0.0.1:9001", "sec-fetch-site": "same-site"},
        {"sec-fetch-site": "cross-site"},
    ],
)
def test_a_page_of_another_origin_is_not(headers) -> None:
    """One that somebody stored and opened on the S3 port could delete everything with his session."""
    with pytest.raises(Refusal, match="another origin"):
        require_own_origin(request_of("POST", headers=headers))


def test_only_a_script_of_the_page_can_ask_for_changes() -> None:
    """Forms and links of other origins cannot send the header without asking first, and nobody says yes."""
    require_page(request_of(headers={"x-objstore-console": "1"}))
    for headers in ({}, {"x-objstore-console": "0"}):
        with pytest.raises(Refusal, match="X-Objstore-Console"):
            require_page(request_of(headers=headers))
