"""One run of the etcd process of a managed member: its command line, its log and its end.

The TLS key and certificate are derived from the cluster secret and kept in memory only.
"""

from __future__ import annotations

import asyncio
import os
import ssl
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from objstore.etcd.initial_members import NodeAddress
from objstore.etcd.member.exit_diagnosis import ExitDiagnosis
from objstore.etcd.member.maintenance import quota_bytes
from objstore.etcd.member.program import EtcdProgram, child_environment
from objstore.operating_system import machine
from objstore.operating_system.child_processes import Child

__all__ = ["MemberCredentials", "listen_host", "member_options", "read_log", "running_etcd"]

_HEARTBEAT_MS: Final = 150
_ELECTION_MS: Final = 750
"""etcd's election timeout (etcd's default is 1,000 ms). etcd replaces a dead leader within twice this time.

Catalog partitions cannot fail over until etcd has a leader again.
"""
_LOG_CHUNK_BYTES: Final = 65_536
"""The log is read in pieces of this size. Of a longer line, only the end is kept."""
STOP_TIMEOUT_S: Final = 5.0
"""How long etcd may take to exit after SIGTERM before it gets SIGKILL, which loses no data.

The limit is needed because an etcd leader hangs at shutdown if no other member can take over.
"""


@dataclass(frozen=True, slots=True)
class MemberCredentials:
    """The TLS credentials of an etcd member, all derived from the cluster secret."""

    authority: bytes
    """The CA certificate that all members trust, as PEM."""
    chain: bytes
    """This member's private key and certificate chain, as PEM."""
    client_context: ssl.SSLContext
    """The TLS context for this process's etcd clients."""


def member_options(own: NodeAddress, data: Path) -> list[str]:
    """Return the options of every start."""
    listening = listen_host(own)
    return [
        f"--name={own}",
        f"--data-dir={data}",
        f"--listen-client-urls={own.client_url.replace(own.bracketed, listening, 1)}",
        f"--advertise-client-urls={own.client_url}",
        f"--listen-peer-urls={own.member_url.replace(own.bracketed, listening, 1)}",
        f"--initial-advertise-peer-urls={own.member_url}",
        "--initial-cluster-token=objstore",
        "--pre-vote=true",
        f"--heartbeat-interval={_HEARTBEAT_MS}",
        f"--election-timeout={_ELECTION_MS}",
        "--auto-compaction-retention=1",
        f"--quota-backend-bytes={quota_bytes(data)}",
        "--logger=zap",
        "--log-level=warn",
    ]


@asynccontextmanager
async def running_etcd(
    program: EtcdProgram, options: Sequence[str], credentials: MemberCredentials
) -> AsyncIterator[Child]:
    """Run etcd for the length of the block, which must call `read_log`."""
    with _in_memory(credentials.authority, credentials.chain) as descriptors, ExitStack() as stack:
        authority_path, chain_path = (f"/proc/self/fd/{number}" for number in descriptors)
        tls = (
            f"trusted-ca-file={authority_path}",
            f"cert-file={chain_path}",
            f"key-file={chain_path}",
            "client-cert-auth=true",
        )
        client_tls = [f"--{option}" for option in tls]
        peer_tls = [f"--peer-{option}" for option in tls]
        process = Child(
            program.command([*options, *client_tls, *peer_tls, *program.version_options]),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            pass_fds=descriptors,
            env=child_environment(os.environ),
            start_new_session=True,  # Ctrl-C must reach only the node, which stops etcd last
        )
        try:
            output = await process.open_output()
            stack.callback(output.close)
            yield process
        finally:
            await _stop(process)


async def read_log(process: Child, diagnosis: ExitDiagnosis) -> None:
    """Pass each line of etcd's stderr to the exit diagnosis, and return when etcd has exited."""
    unfinished_line = b""
    while data := await process.output.read(_LOG_CHUNK_BYTES):
        *lines, unfinished_line = (unfinished_line[-_LOG_CHUNK_BYTES:] + data).split(b"\n")
        for line in lines:
            diagnosis.feed(line)
    await process.wait()


async def _stop(process: Child) -> None:
    """Terminate etcd, and kill it if it does not exit in time.

    The second wait is bounded too, because not even SIGKILL ends a process while its drive hangs.
    """
    for end in (process.terminate, process.abandon):
        with suppress(TimeoutError):
            end()
            async with asyncio.timeout(STOP_TIMEOUT_S):
                await process.wait()
            return


@contextmanager
def _in_memory(*contents: bytes) -> Iterator[tuple[int, ...]]:
    """Yield descriptors of in-memory files with these contents, so that TLS private keys are never written to a drive."""
    descriptors: list[int] = []
    try:
        for content in contents:
            descriptors.append(machine.shared_memory(len(content)))
            machine.write_at(descriptors[-1], content, 0)
        yield tuple(descriptors)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


def listen_host(node: NodeAddress) -> str:
    """Return the host of etcd's listen URLs, which must be an IP address."""
    try:
        ip_address(node.host)
    except ValueError:
        return "0.0.0.0"  # noqa: S104 - a name can resolve to any interface
    return node.bracketed
