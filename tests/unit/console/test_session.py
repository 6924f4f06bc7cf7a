"""The parts of a session: what a browser gets, what a gateway remembers, and what guessing costs."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.console.cookies import Cookies, Session
from objstore.console.login_throttle import LoginThrottle
from objstore.console.revoked_sessions import RevokedSessions
from objstore.model.errors import Unavailable
from objstore.model.instant import Instant

SESSION = Session("id", "ann-key", Instant(1), Instant(2))


def header_of(cookies: Cookies, session: Session = SESSION) -> bytes:
    """Return what a browser sends back."""
    return cookies.written(session, is_tls=False).partition(b";")[0]


def test_a_cookie_is_good_for_its_store_and_its_secret() -> None:
    """Another store on the machine gets it, too, and must neither take it nor write over it."""
    secrets = {"ann-key": "secret"}
    ours, other = Cookies("key", secrets.get), Cookies("another", secrets.get)
    header = header_of(ours)
    assert ours.read(header, is_tls=False) == SESSION
    assert other.name(is_tls=False) != ours.name(is_tls=False)
    name, text = header.split(b"=", 1)
    assert other.read(other.name(is_tls=False).encode() + b"=" + text, is_tls=False) is None
    for place in range(0, len(text), 7):
        changed = (
            text[:place] + (b"B" if text[place : place + 1] == b"A" else b"A") + text[place + 1 :]
        )
        assert ours.read(name + b"=" + changed, is_tls=False) is None
    secrets["ann-key"] = "changed"
    assert ours.read(header, is_tls=False) is None


def test_ended_sessions_are_forgotten_when_they_would_have_ended_anyway(tmp_path) -> None:
    """The control store is small, and somebody signs out every day for years."""

    async def story() -> None:
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            ended = RevokedSessions(control)
            await ended.add("one", expires=Instant(100), now=Instant(1))
            await ended.add("two", expires=Instant(200), now=Instant(99))
            assert [await ended.has(name) for name in ("one", "two", "three")] == [
                True,
                True,
                False,
            ]
            await ended.add("three", expires=Instant(300), now=Instant(100))
            assert [await ended.has(name) for name in ("one", "two", "three")] == [
                False,
                True,
                True,
            ]

    asyncio.run(story())


def test_an_ended_session_of_the_first_version_is_understood(tmp_path) -> None:
    """These very bytes lie in stores: an upgrade must not let somebody in again."""

    async def story() -> None:
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            await control.put(
                "console/ended/old", bytes.fromhex("016ecfabaeb6548fa491cf000001a3185c5000")
            )
            await RevokedSessions(control).add("new", expires=Instant(9), now=Instant(1_000))
            assert [item.key for item in await control.list("console/")] == ["console/ended/old"]

    asyncio.run(story())


def test_objects_are_served_while_the_control_store_is_away() -> None:
    """As on the port of S3: who is signed in goes on."""

    class Away:
        async def get(self, _key):
            raise Unavailable("away")

    assert asyncio.run(RevokedSessions(Away()).has("id")) is False


def test_failures_are_forgotten_and_are_those_of_one_address() -> None:
    """Somebody who guesses elsewhere must not slow down the owner of the key."""
    patience = LoginThrottle()
    found = [patience.failed("key", "10.0.0.1", Instant(0)) for _ in range(7)]
    assert found == [0.25, 0.5, 1, 2, 4, 4, 4]
    assert patience.failed("key", "10.0.0.2", Instant(0)) == 0.25
    assert patience.failed("key", "10.0.0.1", Instant(16 * 60_000)) == 0.25
    patience.failed("key", "10.0.0.1", Instant(16 * 60_000))
    patience.succeeded("key", "10.0.0.1")
    assert patience.failed("key", "10.0.0.1", Instant(16 * 60_000)) == pytest.approx(0.25)
