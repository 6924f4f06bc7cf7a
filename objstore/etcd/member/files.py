"""The on-disk files of a managed etcd member: its data, and marker files that survive a crash.

    data/       etcd's data directory, and in it `objstore-generation`, which so cannot outlive the data that it describes
    founding    the initial members; exists from the start of a bootstrap until the member has served its first quorum read
    joining     like `founding`, when joining an existing cluster
    address     the peer URL under which other members know this one; absent until the member has served a quorum read
    recoveries  the number of the last rebuild in which the node took part; it never runs a member of an earlier etcd again
    lost/       the data that was last set aside, by a rebuild or because it was damaged
    lost-N/     the last such data of the etcd after N rebuilds, once data of another etcd has taken its place

All operations block.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from shutil import rmtree
from typing import Final, NamedTuple

from objstore.etcd.initial_members import NodeAddress
from objstore.operating_system import machine
from objstore.sqlite.opening import sync_directory

__all__ = ["MemberFiles", "MemberSummary", "has_member_data", "read_fence", "write_fence"]

_TOKEN: Final = "\nobjstore-"  # noqa: S105 - part of the name of an etcd cluster


def has_member_data(directory: Path) -> bool:
    """Return whether a member's directory has an etcd WAL."""
    return any((directory / "data" / "member" / "wal").glob("*.wal"))


def read_fence(directory: Path) -> int:
    """Return the fence in a member's directory: the number of the node's last rebuild of etcd, or 0."""
    with suppress(OSError):
        return _read_number(directory / "recoveries") or 0
    return 0


def write_fence(directory: Path, recoveries: int) -> None:
    _write(directory / "recoveries", str(recoveries))


class MemberSummary(NamedTuple):
    """What `MemberFiles` showed at one moment."""

    generation: int | None
    has_data: bool
    is_bootstrapping: bool = False
    is_joining: bool = False


class MemberFiles:
    """The directory of one etcd member."""

    def __init__(self, directory: Path, own: NodeAddress) -> None:
        self.directory = directory
        self.data = directory / "data"
        self.lost = directory / "lost"
        self._own = own
        self._bootstrap = directory / "founding"
        self._joining = directory / "joining"
        self._address = directory / "address"
        self._generation = self.data / "objstore-generation"

    @property
    def is_bootstrapping(self) -> bool:
        """Whether the member is bootstrapping a new etcd cluster and has not yet served its first quorum read."""
        return self._bootstrap.exists()

    @property
    def is_joining(self) -> bool:
        """Whether the member has begun to join an existing etcd cluster, and has not yet served its first quorum read."""
        return self._joining.exists()

    @property
    def has_served(self) -> bool:
        """Whether the member has served a quorum read since it bootstrapped or joined."""
        return not (self._bootstrap.exists() or self._joining.exists())

    def summary(self) -> MemberSummary:
        return MemberSummary(
            self.generation(), self.has_data(), self.is_bootstrapping, self.is_joining
        )

    def has_data(self) -> bool:
        return has_member_data(self.directory)

    def generation(self) -> int | None:
        """Return the number of the recovery that created the data's etcd, or None if that is not recorded."""
        for marker in (self._bootstrap, self._joining):
            with suppress(FileNotFoundError, ValueError):
                _, _, number = marker.read_text(encoding="ascii").partition(_TOKEN)
                return int(number)
        return 0 if self.is_bootstrapping else _read_number(self._generation)

    def can_serve(self) -> bool:
        """Return whether the member has data and a vote, and still has the address under which the other members know it.

        The address matters because members cannot find each other if all of them have changed address.
        """
        return self.has_data() and not self.is_joining and self.address() == self._own.member_url

    def address(self) -> str:
        """Return the peer URL under which the other etcd members know this member."""
        with suppress(FileNotFoundError):
            return self._address.read_text(encoding="ascii")
        return self._own.member_url

    def begin_bootstrap(self, members: str) -> list[str]:
        """Record that the member bootstraps a new etcd cluster, and return its command-line options."""
        self._create()
        _write(self._bootstrap, members)
        return self.bootstrap_options()

    def bootstrap_options(self) -> list[str]:
        """Return the command-line options that resume the recorded bootstrap."""
        members, _, token = self._bootstrap.read_text(encoding="ascii").partition("\n")
        options = [f"--initial-cluster={members}", "--initial-cluster-state=new"]
        return [*options, f"--initial-cluster-token={token}"] if token else options

    def begin_joining(self, members: str, generation: int = 0) -> list[str]:
        """Set any old data aside and record that the member joins an existing cluster. Return its command-line options."""
        self.set_aside()
        _write(self._joining, f"{members}{_TOKEN}{generation}")
        return [f"--initial-cluster={members}", "--initial-cluster-state=existing"]

    def record_served(self, generation: int = 0) -> None:
        """Record that the bootstrap or join has finished, and the peer URL that the other members now know."""
        with suppress(OSError):
            if _read_number(self._generation) is None:
                _write(self._generation, str(generation))
        self._remove_markers()
        if not self._address.exists() or self.address() != self._own.member_url:
            # On a full drive the member still serves, and records its address at the next start.
            with suppress(OSError):
                _write(self._address, self._own.member_url)

    def set_aside(self) -> None:
        """Move etcd's data directory to `lost/`, where an operator can inspect it.

        It replaces earlier data only of the same etcd. The data of a learner or of an unfinished bootstrap replaces nothing.
        """
        if self.data.exists():
            if self.is_joining or (self.lost.exists() and not self.has_served):
                rmtree(self.data)
            else:
                self._vacate_lost()
                for unused in self.data.glob("member/wal/*.tmp"):  # etcd preallocates 64 MB.
                    unused.unlink()
                self.data.rename(self.lost)
        self._address.unlink(missing_ok=True)
        self._remove_markers()

    def bootstrap_alone(self, recoveries: int) -> None:
        """Prepare the member to bootstrap a new single-member etcd, for `cluster recover`.

        `recoveries` is the number of this rebuild, which is higher than that of any earlier one. It becomes part of
        `--initial-cluster-token`, so that the new etcd cluster's token differs from all earlier ones.
        """
        self._create()
        self.set_aside()
        write_fence(self.directory, recoveries)
        _write(self._bootstrap, f"{self._own}={self._own.member_url}{_TOKEN}{recoveries}")

    def _create(self) -> None:
        self.directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.directory.mkdir(mode=0o700, exist_ok=True)

    def _remove_markers(self) -> None:
        self._bootstrap.unlink(missing_ok=True)
        self._joining.unlink(missing_ok=True)

    def _vacate_lost(self) -> None:
        """Make room in `lost/`. Rename its data to `lost-N/` if that is the only data of another etcd, or else delete it."""
        earlier = _read_number(self.lost / self._generation.name) or 0
        kept = self.directory / f"lost-{earlier}"
        with suppress(FileNotFoundError):
            if earlier == (self.generation() or 0) or kept.exists():
                rmtree(self.lost)
            else:
                self.lost.rename(kept)


def _read_number(path: Path) -> int | None:
    """Return the number in a file, or None if the file is missing or holds none."""
    with suppress(FileNotFoundError, ValueError):
        return int(path.read_text(encoding="ascii"))
    return None


def _write(marker: Path, text: str) -> None:
    """Replace a marker file atomically and durably."""
    staged = marker.with_suffix(".new")
    with staged.open("w", encoding="ascii") as file:
        file.write(text)
        file.flush()
        machine.sync_file(file.fileno())
    staged.replace(marker)
    sync_directory(marker.parent)
