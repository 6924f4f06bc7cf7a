"""The on-disk files of a managed etcd member: its data, and marker files that survive a crash.

    data/       etcd's data directory
    founding    the initial members; exists from the first start in a new etcd cluster until the member has served
    joining     the same, when joining an existing cluster
    address     the address at which other members expect this one; absent until it has served
    recoveries  the cluster's recovery count when this member last went through a recovery; absent if it never did
    lost/       the data that was last set aside, by a recovery or because it was damaged; only one generation is kept

All operations block.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from shutil import rmtree

from objstore.cluster.etcd.initial_members import NodeAddress
from objstore.sqlite.file import sync_directory

__all__ = ["MemberFiles"]


class MemberFiles:
    """The folder of one member."""

    def __init__(self, directory: Path, own: NodeAddress) -> None:
        self.directory = directory
        self.data = directory / "data"
        self.lost = directory / "lost"
        self._own = own
        self._founding = directory / "founding"
        self._joining = directory / "joining"
        self._address = directory / "address"
        self._recoveries = directory / "recoveries"

    @property
    def is_founding(self) -> bool:
        """Tell whether it takes part in a founding, and has not served yet."""
        return self._founding.exists()

    @property
    def has_served(self) -> bool:
        """Tell whether it has answered for a majority since it began."""
        return not (self._founding.exists() or self._joining.exists())

    def recoveries(self) -> int:
        """Return how often the cluster had begun anew when this member did that: it knows before any copy says so."""
        with suppress(FileNotFoundError, ValueError):
            return int(self._recoveries.read_text(encoding="ascii"))
        return 0

    def has_data(self) -> bool:
        """Tell whether it has ever been a member."""
        return any((self.data / "member" / "wal").glob("*.wal"))

    def can_serve(self) -> bool:
        """Tell whether it has data, and the others find it: where all have new addresses, none finds any other."""
        return self.has_data() and self.address() == self._own.member_url

    def address(self) -> str:
        """Return where the others look for this member."""
        with suppress(FileNotFoundError):
            return self._address.read_text(encoding="ascii")
        return self._own.member_url

    def begin_founding(self, members: str) -> list[str]:
        """Note that it takes part in a founding; return the options of its start."""
        self._write(self._founding, members)
        return self.founding_options()

    def founding_options(self) -> list[str]:
        """Return how to go on with the founding that was begun."""
        members, _, token = self._founding.read_text(encoding="ascii").partition("\n")
        options = [f"--initial-cluster={members}", "--initial-cluster-state=new"]
        return [*options, f"--initial-cluster-token={token}"] if token else options

    def begin_joining(self, members: str) -> list[str]:
        """Record that it joins an existing cluster as a new member, without any old data. Return its start options."""
        self.set_aside()
        self._write(self._joining, members)
        return [f"--initial-cluster={members}", "--initial-cluster-state=existing"]

    def note_served(self) -> None:
        """Founding or joining are over, and the others know where this member is."""
        self._end_marks()
        if not self._address.exists() or self.address() != self._own.member_url:
            aside = self._address.with_suffix(".new")
            with suppress(
                OSError
            ):  # it serves also with a drive that is full, and notes it next time
                self._write(aside, self._own.member_url)
                aside.replace(self._address)

    def set_aside(self) -> None:
        """Move the data to `lost` for inspection. Data of a member that never served is deleted, so that it displaces nothing."""
        if self.data.exists():
            if self.lost.exists():
                rmtree(self.lost if self.has_served else self.data)
            with suppress(FileNotFoundError):
                self.data.rename(self.lost)
        self._address.unlink(missing_ok=True)
        self._end_marks()

    def found_alone(self, recoveries: int) -> None:
        """Let it be the only member of a new cluster of etcd, which others join, and which is told from earlier ones."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.set_aside()
        self._write(self._recoveries, str(recoveries))
        self._write(self._founding, f"{self._own}={self._own.member_url}\nobjstore-{recoveries}")

    def _end_marks(self) -> None:
        self._founding.unlink(missing_ok=True)
        self._joining.unlink(missing_ok=True)

    def _write(self, mark: Path, text: str) -> None:
        """Make durable that this node takes part: after a crash in the middle it goes on with just that."""
        with mark.open("w", encoding="ascii") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        sync_directory(self.directory)
