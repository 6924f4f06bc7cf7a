"""The parts of a session: what a browser gets, what a gateway remembers, and what guessing costs."""

from __future__ import annotations

import asyncio

import pytest
from starlette.requests import Request
from starlette.responses import Response

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.console.cookies import Cookies, Session
from objstore.console.revoked_sessions import RevokedSessions
from objstore.console.session import LoginThrottle
from objstore.model.errors import Unavailable
from objstore.model.instant import Instant
from objstore.model.trusted_time import TrustedTime

SESSION = Session("id", "ann-key", Instant(1), Instant(2))
RELEASED_COOKIE = (
    "objstore-052e4a06",
    "um--X-W3FfIubt_ZWIrIw5oqVcgnAKDuaqeXgdyqmpEBlaJpZKdhbm4ta2V5AQKg",
)


def issue(cookies: Cookies) -> tuple[str, str]:
    """Return the name and the value of the session's cookie."""
    response = Response()
    cookies.set(
        Request({"type": "http", "scheme": "http", "state": {"cookies": response}}), SESSION
    )
    name, _, value = response.headers["set-cookie"].partition(";")[0].partition("=")
    return name, value


def read(cookies: Cookies, name: str, value: str) -> Session | None:
    """Return the session of a request with this cookie."""
    headers = [(b"cookie", f"{name}={value}".encode("latin-1"))]
    return cookies.read(Request({"type": "http", "scheme": "http", "headers": headers}))


def test_a_cookie_is_valid_only_for_its_store_and_its_secret() -> None:
    """Another store on the same machine receives it too, and must neither accept nor overwrite it."""
    secrets = {"ann-key": "secret"}
    ours, other = Cookies("key", secrets.get), Cookies("another", secrets.get)
    (name, value), (other_name, _) = issue(ours), issue(other)
    assert read(ours, name, value) == SESSION
    assert read(ours, f"\xa0{name}", value) is None
    assert other_name != name
    assert read(other, other_name, value) is None
    for place in range(0, len(value), 7):
        changed = value[:place] + ("B" if value[place] == "A" else "A") + value[place + 1 :]
        assert read(ours, name, changed) is None
    secrets["ann-key"] = "changed"
    assert read(ours, name, value) is None


def test_a_cookie_of_the_release_fadf873_is_valid() -> None:
    """Sessions survive an upgrade, and work on every node during a rolling one."""
    cookies = Cookies("key", {"ann-key": "secret"}.get)
    assert issue(cookies) == RELEASED_COOKIE
    assert read(cookies, *RELEASED_COOKIE) == SESSION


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


def test_a_clock_that_is_ahead_does_not_revive_an_ended_session(tmp_path) -> None:
    async def trusted_time() -> TrustedTime:
        return TrustedTime(Instant(100), Instant(9_000))

    async def story() -> None:
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            ended = RevokedSessions(control, trusted_time)
            await ended.add("first", expires=Instant(500), now=Instant(100))
            await ended.add("second", expires=Instant(9_500), now=Instant(9_000))
            assert await ended.has("first")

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
