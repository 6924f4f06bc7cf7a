"""Random operational histories: client writes interleaved with realistic changes to drives, copies, permissions and logs.

A history is a list of steps, each a name and a seed that determines all its choices. Any subset of the steps is also a valid
history. After each step, all acknowledged data must read back correctly, or the start must have failed with a message that names
the problem. The reference model is simple: the bodies that a read may return for each key, and what was done to each location.
"""

from __future__ import annotations

import hashlib
import random
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from http.client import HTTPException
from pathlib import Path
from typing import NamedTuple

from objstore.integrity.store_check import check_store
from objstore.testing.raw_client import RawAnswer, RawCall, RawClient
from objstore.testing.server import ServerFailed
from tests.kit.clients.wire import Wire, rendered
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.log_pipe import LogPipe, PipedServer
from tests.kit.machines.places import Filesystems, Folders
from tests.kit.machines.tuning import with_timeouts
from tests.kit.waiting import TIMEOUT_S

__all__ = ["History", "Step", "Wrong", "make_steps"]

BUCKET = "history"
KEYS = 12
SIZES = (50, 3_000, 40_000, 200_000)
LIMIT_S = 30.0
"""No request takes longer, whatever happens to drives."""
RETRY_TIMEOUT_S = 1.0
"""How long a request waits for a majority; who is refused though all should be there tries again."""
TUNED = SMALL | with_timeouts(commit_s=RETRY_TIMEOUT_S, retry_s=RETRY_TIMEOUT_S)
END_S = 10.0
SOMEBODY_ELSE = 4_321
RESERVE_BYTES = 8 << 20


class Step(NamedTuple):
    """What somebody does, and the number that says how."""

    word: str
    number: int


class Wrong(AssertionError):
    """Something that an operator would have to be ashamed of."""


@dataclass(slots=True)
class Place:
    """What was done to a drive, as far as it matters."""

    is_mounted: bool = True
    is_full: bool = False
    is_protected: bool = False
    is_foreign: bool = False
    is_lost: bool = False
    """What was in it is gone, or older than it was, and nobody knows yet that all copies are there again."""
    is_closed: bool = False
    """It was there when the last server ended in order."""

    is_late: bool = False
    """It came back while a server ran, which may have ended before it took the drive into service."""

    @property
    def is_away(self) -> bool:
        """Whether a start finds nothing there that it could use."""
        return not self.is_mounted or self.is_protected or self.is_foreign


class Use(NamedTuple):
    """When a step is of use, as far as that can be foreseen: a start may be refused, and then nothing runs."""

    weight: int
    needs: str = ""
    gives: str = ""
    ends: str = ""


USES = {
    "write": Use(8, "running"),
    "kill": Use(5, "running", gives="stopped", ends="running"),
    "stop": Use(3, "running", gives="stopped", ends="running"),
    "start": Use(12, "stopped", gives="running", ends="stopped"),
    "add": Use(1, "stopped", gives="running", ends="stopped"),
    "move": Use(1, "stopped"),
    "save_all": Use(1, "stopped", gives="backup"),
    "restore_all": Use(2, "stopped backup"),
    "unmount": Use(2, gives="trouble"),
    "wipe": Use(2),
    "replace": Use(1),
    "save": Use(1, gives="copy"),
    "restore": Use(2, "copy"),
    "fill": Use(1, gives="trouble"),
    "protect": Use(1, gives="trouble"),
    "give": Use(1, gives="trouble"),
    "ignore": Use(1),
    "mend": Use(4, "trouble", ends="trouble"),
    "become_whole": Use(1, gives="running", ends="stopped trouble"),
}
ONLY_FILESYSTEMS = {"fill", "protect", "give"}


def make_steps(seed: int, count: int, *, can_fail: bool) -> list[Step]:
    """Return a random history of so many steps, with those of filesystems where its places `can_fail`."""
    rng = random.Random(seed)
    uses = {w: use for w, use in USES.items() if can_fail or w not in ONLY_FILESYSTEMS}
    facts = {"running"}
    steps = []
    for _ in range(count):
        words = [word for word, use in uses.items() if facts.issuperset(use.needs.split())]
        [word] = rng.choices(words, [uses[word].weight for word in words])
        steps.append(Step(word, rng.randrange(1 << 20)))
        facts = (facts | set(uses[word].gives.split())) - set(uses[word].ends.split())
    return steps


@dataclass
class History:
    """One store from its first start on."""

    places: Folders
    user: int | None = None
    directories: int = 1
    told: list[str] = field(default_factory=list)
    """What was done, for whoever has to find out why it went wrong."""

    def __post_init__(self) -> None:
        self.places.reset()
        self.drives = [Place() for _ in range(self.directories)]
        self.states: dict[str, list[bytes | None]] = {}
        """For each key the bodies that reading may find; None for nothing."""
        self.writes = 0
        self.copies: dict[int, Path] = {}
        self.backup: dict[str, list[bytes | None]] | None = None
        self.names = {n: {str(path)} for n, path in enumerate(self.places.paths)}
        """All the paths that the store may know a drive by."""
        self.served: Sequence[int] = ()
        self.served_paths: set[Path] = set()
        self.is_settled = True
        """Nothing was added since all copies were where they belong."""
        self.server: PipedServer | None = None
        self.log = LogPipe(self.places.base / "log")
        self.client: RawClient | None = None
        self.is_waiting = False
        """The last request waited for a majority: the others of the same step would, too."""

    # --- the whole

    def run(self, steps: Sequence[Step]) -> None:
        """Found a store, do all steps, put everything in order, and look at everything once more."""
        try:
            self.start(0)
            self.write(1)
            for step in steps:
                self.tell(f"{step.word} {step.number}")
                getattr(self, step.word)(step.number)
                self.look()
                if self.is_forfeited:
                    return
            self.finish()
        finally:
            self.close()

    def finish(self) -> None:
        """An operator puts everything in order: what can be there is there."""
        while self.troubled:
            self.mend(0)
        self.start(0)
        self.look()

    def close(self) -> None:
        """Leave nothing running."""
        if self.client is not None:
            self.client.close()
        if self.server is not None:
            self.server.close()
        self.log.close()

    def tell(self, what: str) -> None:
        """Take note of something."""
        self.told.append(what)

    # --- what may be expected

    @property
    def is_replicated(self) -> bool:
        """Whether nothing lies in one directory only."""
        return self.directories > 2

    @property
    def troubled(self) -> list[int]:
        """Places that an operator could put in order."""
        return [n for n, d in enumerate(self.drives) if d.is_away or d.is_full]

    @property
    def is_forfeited(self) -> bool:
        """Whether nothing is left that could know better: then a store may begin anew."""
        return all(drive.is_lost for drive in self.drives)

    def is_new_to_all(self, named: Sequence[int]) -> bool:
        """Tell whether nothing in these places, nor beside them, knows of the store."""
        others_offline = all(d.is_away for n, d in enumerate(self.drives) if n not in named)
        is_lost = others_offline and all(self.drives[n].is_lost for n in named)
        return is_lost or self.served_paths.isdisjoint(self.places.paths[n] for n in named)

    def is_fine(self, named: Sequence[int], *, for_writes: bool = False) -> bool:
        """Tell whether everything must work when these places are served: one of three may be lost or away."""
        bad = {n for n, d in enumerate(self.drives) if n not in named or d.is_away or d.is_lost}
        if for_writes:
            bad |= {n for n, d in enumerate(self.drives) if d.is_full}
        return len(bad) <= self.is_settled if self.is_replicated else 0 not in bad

    # --- clients

    def look(self) -> None:
        """Everything that was acknowledged is there, and LIST shows nothing else."""
        if self.server is None:
            return
        shown: dict[str, bool] = {}
        for key, allowed in self.states.items():
            answer = self.ask("GET", key)
            if answer is None or answer.status >= 500:
                self.require_trouble(f"GET {key}: {answer and answer.body!r}")
                if self.is_waiting:
                    return
                continue
            found = answer.body if answer.status == 200 else None
            if answer.status not in (200, 404) or found not in allowed:
                known = [None if body is None else body[:20] for body in allowed]
                raise Wrong(f"{key} is {answer.status} {answer.body[:80]!r}, not one of {known}")
            shown[key] = found is not None
            # A write whose outcome nobody knew may still come, in its order, when a majority is there again.
            self.states[key] = allowed[allowed.index(found) :]
        listed = self.ask("GET", "", ("list-type", "2"))
        if listed is None or listed.status != 200:
            self.require_trouble(f"LIST: {listed}")
        elif len(shown) == len(self.states):
            keys = set(re.findall(r"<Key>(.*?)</Key>", listed.body.decode()))
            wanted = {key for key, is_there in shown.items() if is_there}
            open_ones = {key for key, allowed in self.states.items() if len(allowed) > 1}
            if keys - open_ones != wanted - open_ones:
                raise Wrong(f"LIST shows {sorted(keys)}, not {sorted(wanted)}")

    def write(self, number: int) -> None:
        """Write, overwrite, copy and delete some keys."""
        rng = random.Random(number)
        for _ in range(rng.randrange(1, 9)):
            if self.server is None:
                return
            key, body = self.choose(rng)
            self.note(key, body)
            answer = self.ask("DELETE" if body is None else "PUT", key, body=body or b"")
            if answer is not None and answer.status < 300:
                self.states[key] = [body]
            else:
                self.require_trouble(f"write {key}: {answer}", for_writes=body is not None)
                if self.is_waiting:
                    return

    def choose(self, rng: random.Random) -> tuple[str, bytes | None]:
        """Return a key and what is to be there: bytes that name their own write, or nothing."""
        self.writes += 1
        key = f"k{rng.randrange(KEYS):02d}"
        if rng.random() < 0.2:
            return key, None
        unit = hashlib.sha256(f"{key}/{self.writes}".encode()).digest()
        size = rng.choice(SIZES)
        return key, (unit * (size // 32 + 1))[:size]

    def note(self, key: str, body: bytes | None) -> None:
        """Take note that a write has begun."""
        self.states[key] = [*self.states.get(key, [None]), body]

    def ask(
        self, method: str, key: str, *query: tuple[str, str], body: bytes = b""
    ) -> RawAnswer | None:
        """Send a request; None where nobody answers. Who is told to try again does so while all should be there."""
        if self.client is None:
            return None
        path = f"/{BUCKET}/{key}".rstrip("/")
        call = self.client.signed(RawCall(method, path, query, body=body))
        deadline = time.monotonic() + TIMEOUT_S
        while (answer := self.send(call)) is not None and answer.status == 503:
            if time.monotonic() > deadline or not self.must_work(for_writes=bool(body)):
                break
            time.sleep(0.02)
        return answer

    def send(self, call: RawCall) -> RawAnswer | None:
        """Send a request once. Whatever happens to drives, nobody waits for ever."""
        if self.client is None:
            return None
        began = time.monotonic()
        try:
            return self.client.send(call)
        except TimeoutError as error:
            raise Wrong(
                f"{call.path} has no answer after {LIMIT_S} s: {self.log.tail()}"
            ) from error
        except (OSError, HTTPException):
            was_fine = self.must_work()
            self.lose_server()
            if was_fine:
                raise Wrong(f"the server ended for no reason: {self.log.tail()}") from None
            return None
        finally:
            self.is_waiting = time.monotonic() - began > RETRY_TIMEOUT_S / 2

    def must_work(self, *, for_writes: bool = False) -> bool:
        """Tell whether nothing that was done is a reason to refuse a request."""
        is_alone = for_writes and self.directories == 2 and not self.is_well(1)
        is_fine = self.is_fine(self.served, for_writes=for_writes)
        return self.server is not None and is_fine and not is_alone

    def require_trouble(self, what: str, *, for_writes: bool = False) -> None:
        """Some requests may fail, but only where a drive is not as it should be."""
        if self.must_work(for_writes=for_writes):
            raise Wrong(f"everything should be there, but {what}")

    def is_well(self, number: int) -> bool:
        drive = self.drives[number]
        return number in self.served and not (drive.is_away or drive.is_lost or drive.is_full)

    # --- servers

    def start(self, number: int) -> None:
        """Start with some choice of directories, in any order, and sometimes with one that does not belong there."""
        if self.server is not None:
            return
        rng = random.Random(number)
        named = list(range(self.directories))
        odd: list[Path] = []
        if number:
            rng.shuffle(named)
            if rng.random() < 0.5:
                del named[rng.randrange(self.directories) :]
            named = named or [0]
            if self.is_new_to_all(named):
                return  # it would be a new store, as far as anybody can know
            if rng.random() < 0.25:
                odd = [self.odd_directory(rng.choice(named), rng)]
        self.serve(named, odd)

    def serve(self, named: Sequence[int], odd: Sequence[Path] = ()) -> None:
        """Start with these places, and other directories besides."""
        self.log.listen()
        paths = [*(self.places.paths[n] for n in named), *odd]
        server = PipedServer(paths, buckets=[BUCKET], log=self.log, user=self.user, tuned=TUNED)
        try:
            server.start()
        except ServerFailed as error:
            server.close()
            self.judge(str(error), named, odd)
            return
        self.tell(f"serves {named}")
        if odd:
            raise Wrong(f"it serves {odd}, too")
        self.server, self.served, self.client = server, named, RawClient.of(server)
        self.client.timeout_s = LIMIT_S
        for number in named:
            self.drives[number].is_closed = self.drives[number].is_late = False
            self.served_paths.add(self.places.paths[number])

    def odd_directory(self, number: int, rng: random.Random) -> Path:
        """Return something that cannot be named beside a directory."""
        path, link = self.places.paths[number], self.places.base / "link"
        link.unlink(missing_ok=True)
        link.symlink_to(path)
        odd = [path, link, path / "inside"]
        drive = self.drives[number]
        if number in self.copies and not (drive.is_away or drive.is_lost):
            odd.append(self.copies[number])
        return rng.choice(odd)

    def judge(self, refusal: str, named: Sequence[int], odd: Sequence[Path]) -> None:
        """A refused start says why: it names a directory that something is wrong with."""
        self.tell(f"refused {named} {odd or ''}: {refusal}")
        if "cannot start" not in refusal or "Next step" not in refusal:
            raise Wrong(f"the start failed without a word: {refusal}")
        if self.is_fine(named, for_writes=self.is_replicated) and not odd:
            raise Wrong(f"everything is there, but the start is refused: {refusal}")
        bad = {
            n
            for n, d in enumerate(self.drives)
            if n not in named or d.is_away or d.is_lost or d.is_full
        }
        names = {name for n in bad for name in self.names[n]} | set(map(str, odd))
        if not any(name in refusal for name in names):
            raise Wrong(f"the refusal names none of {sorted(names)}: {refusal}")

    def add(self, _number: int) -> None:
        """Start with one directory more, which is new."""
        number = self.directories
        is_in_order = self.is_settled and not any(
            d.is_away or d.is_lost or d.is_full for d in self.drives
        )
        if self.server is not None or number == len(self.places.paths) or not is_in_order:
            return
        self.directories += 1
        self.backup = None
        self.drives.append(Place())
        self.is_settled = False
        self.serve(range(self.directories))

    def stop(self, _number: int) -> None:
        """End the server in order."""
        if self.server is not None:
            code = self.server.stop()
            # With a drive that is not back in service yet, one more that fails takes the majority.
            if code and not any(self.drives[number].is_late for number in self.served):
                self.require_trouble(f"the server ended with {code}: {self.log.tail()}")
            self.lose_server()
            for number in self.served:
                drive = self.drives[number]
                is_bad = drive.is_away or drive.is_lost or drive.is_full or drive.is_late
                drive.is_closed = not (code or is_bad)

    def kill(self, number: int) -> None:
        """Kill the server while it writes."""
        if self.server is None or self.client is None:
            return
        rng = random.Random(number)
        sent: list[tuple[str, bytes, Wire]] = []
        for _ in range(rng.randrange(5)):
            key, body = self.choose(rng)
            if body is not None and key not in [other for other, _, _ in sent]:
                self.note(key, body)
                wire = Wire(self.server)
                call = self.client.signed(RawCall("PUT", f"/{BUCKET}/{key}", body=body))
                wire.send(rendered(call))
                sent.append((key, body, wire))
        time.sleep(rng.random() ** 2 * 0.03)
        self.server.kill()
        for key, body, wire in sent:
            with wire, suppress(OSError, EOFError):
                if wire.answer("PUT").status == 200:
                    self.states[key] = [body]
        self.lose_server()

    def lose_server(self) -> None:
        """Take note that no server runs, and that it was no accident."""
        server, self.server = self.server, None
        if self.client is not None:
            self.client.close()
            self.client = None
        if server is None:
            return
        if not server.ends_within(END_S):
            server.kill()
            raise Wrong(f"the server does not answer: {self.log.tail()}")
        server.close()

    # --- operators

    def unmount(self, number: int) -> None:
        """Take a drive away, perhaps while it is served."""
        number %= self.directories
        if self.drives[number].is_mounted:
            self.places.unmount(number)
            self.drives[number].is_mounted = False

    def wipe(self, number: int) -> None:
        """Remove everything in a directory."""
        self.lose(number, self.places.wipe)

    def replace(self, number: int) -> None:
        """Put a new drive in the place of another."""
        self.lose(number, self.places.replace)

    def lose(self, number: int, how: Callable[[int], object]) -> None:
        """Lose what a drive held, if the others have all of it: the rest would be no fault of the store."""
        number %= self.directories
        drive = self.drives[number]
        others = [d for d in self.drives if d is not drive]
        is_too_much = any(d.is_lost for d in others) or not (self.is_replicated or number)
        if is_too_much or drive.is_away:
            return
        how(number)
        self.names[number].add(str(self.places.paths[number]))
        drive.is_lost, drive.is_full = True, False

    def save(self, number: int) -> None:
        """Copy a directory, perhaps while it is served."""
        number %= self.directories
        if not self.drives[number].is_away:
            self.copies[number] = self.places.save(number, f"copy{number}")

    def restore(self, number: int) -> None:
        """Put an older copy back."""
        copy = self.copies.get(number % self.directories)
        if copy is not None:
            self.lose(number, lambda place: self.places.restore(place, copy))

    def move(self, number: int) -> None:
        """Copy a directory to another drive while no server runs, and use that from now on."""
        number %= self.directories
        drive = self.drives[number]
        if self.server is not None or drive.is_away or drive.is_full:
            return
        if drive.is_closed and not drive.is_lost:
            self.carry(number)
        else:
            self.lose(
                number, self.carry
            )  # nobody can tell such a copy from one that was made while it was served

    def carry(self, number: int) -> None:
        copy = self.places.save(number, "moved")
        self.places.replace(number)
        self.places.restore(number, copy)
        self.names[number].add(str(self.places.paths[number]))

    def save_all(self, _number: int) -> None:
        """Copy the whole store while no server runs."""
        if (
            self.server is None
            and not any(d.is_away or d.is_lost for d in self.drives)
            and self.is_settled
        ):
            for number in range(self.directories):
                self.places.save(number, f"all{number}")
            self.backup = {key: list(allowed) for key, allowed in self.states.items()}

    def restore_all(self, _number: int) -> None:
        """Go back to that copy, as a whole."""
        if self.server is not None or self.backup is None or self.troubled:
            return
        for number, drive in enumerate(self.drives):
            self.places.restore(number, self.places.base / f"all{number}")
            drive.is_lost = False
        self.states = {key: list(allowed) for key, allowed in self.backup.items()}

    def fill(self, number: int) -> None:
        """Somebody else takes all the room."""
        number %= self.directories
        if isinstance(self.places, Filesystems) and not self.drives[number].is_away:
            self.places.fill(number)
            self.drives[number].is_full = True

    def protect(self, number: int) -> None:
        """Make a drive read-only; the kernel refuses it while it is written to."""
        number %= self.directories
        if isinstance(self.places, Filesystems) and not self.drives[number].is_away:
            with suppress(OSError):
                self.places.protect(number)
                self.drives[number].is_protected = True

    def give(self, number: int) -> None:
        """Give a directory to somebody else, as a copy by root does."""
        number %= self.directories
        if isinstance(self.places, Filesystems) and not self.drives[number].is_away:
            self.places.own(number, SOMEBODY_ELSE)
            self.drives[number].is_foreign = True

    def ignore(self, number: int) -> None:
        """Nobody reads the log any more: its reader has ended, or hangs."""
        if number % 2:
            self.log.close()
        else:
            self.log.clog()

    def mend(self, number: int) -> None:
        """Put one drive in order again."""
        if not self.troubled:
            return
        number = self.troubled[number % len(self.troubled)]
        drive, places = self.drives[number], self.places
        if not drive.is_mounted:
            places.mount(number)
        if isinstance(places, Filesystems):
            if drive.is_protected:
                places.release_writes(number)
            if drive.is_foreign:
                places.own(number, self.user or 0)
            if drive.is_full:
                places.make_room(number)
        self.drives[number] = Place(
            is_lost=drive.is_lost, is_closed=drive.is_closed, is_late=self.server is not None
        )

    def become_whole(self, _number: int) -> None:
        """Put everything in order, and wait until every copy is where it belongs: the next drive may go then."""
        while self.troubled:
            self.mend(0)
        self.stop(0)
        self.start(0)
        deadline = time.monotonic() + TIMEOUT_S
        while self.server is not None:
            check = check_store(self.places.paths[: self.directories])
            if check.is_whole:
                for drive in self.drives:
                    drive.is_lost = False
                self.is_settled = True
                return
            if time.monotonic() > deadline:
                raise Wrong("the store does not become whole:\n" + "\n".join(check.lines()))
            time.sleep(0.02)
