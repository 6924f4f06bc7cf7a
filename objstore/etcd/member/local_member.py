"""The managed etcd member of a node: started, supervised and stopped with the node.

    * No member starts with an etcd version that does not fit its data or the other members.
    * Two clusters that were created at the same addresses have the same etcd IDs, so their members would mix their logs. A member
      therefore stops while most nodes belong to another cluster, and the members of that cluster wait until it has stopped.
      If each cluster has half of the nodes, both stop theirs.
    * A member with data simply starts.
    * A member without data joins if any node knows of an existing etcd cluster and that cluster is below its target size. It
      joins as a learner, which has no vote, and is promoted when it has caught up. If that fails, the learner is removed again.
    * A node that waits for admission, or whose last join failed, joins even if no member is needed, and leaves again. So it never
      receives data, or counts as a candidate, without having shown that its etcd works.
    * If none of the nodes needed for a bootstrap has data, the member writes a marker file and starts as an initial member.
    * If the member keeps exiting, no problem on this host explains that, and the other members have a quorum, its data is moved
      aside and it rejoins as a new member.

A process that exits is restarted with backoff. A failure here never stops the node: without etcd, existing data is still served.
"""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final, TypeVar

import structlog

from objstore.cluster.folder_io import in_folder
from objstore.config.control_address import EtcdSettings
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import (
    add_learner,
    correct_address,
    entry_of,
    is_postponed,
    list_members,
    promote,
    quorum_read,
    remove_abandoned_learners,
    remove_member,
)
from objstore.etcd.client.messages import MemberInfo
from objstore.etcd.initial_members import (
    CLIENT_OFFSET,
    MEMBER_OFFSET,
    MemberReport,
    MemberState,
    NodeAddress,
    StartAction,
    first_members,
    initial_cluster_option,
    is_lost,
    next_step,
)
from objstore.etcd.member import maintenance
from objstore.etcd.member.ballast import hold_ballast, release_ballast_if_full
from objstore.etcd.member.exit_diagnosis import STEADY_S, ExitDiagnosis, FailedStarts, host_problem
from objstore.etcd.member.files import MemberFiles, MemberSummary
from objstore.etcd.member.known_cluster import KnownCluster, Reports
from objstore.etcd.member.ports import MemberPorts
from objstore.etcd.member.process import (
    MemberCredentials,
    member_options,
    read_log,
    running_etcd,
)
from objstore.etcd.member.program import NO_ETCD, EtcdProgram
from objstore.etcd.member.stored_state import StoredMember, StoredState, read_state
from objstore.etcd.member.version_check import founding_problem, running_versions, version_problem
from objstore.model.errors import ControlStoreUnfit, ObjstoreError, Unavailable
from objstore.runtime import timeouts
from objstore.runtime.tasks import background, wait_for_event

__all__ = ["LocalMember"]

T = TypeVar("T")

_CHECK_S: Final = 5.0
"""How often a running member's database, address and fence are checked."""
_CHECKS_PER_BALLAST: Final = 6
_JOIN_TIMEOUT_MAX_S: Final = 320.0
"""A learner's time to catch up doubles after each failure, up to this limit."""
RETRY_MIN_S: Final = 0.2
RETRY_MAX_S: Final = 10.0
"""The bounds of the backoff between attempts to start the member."""
_POSTPONED_S: Final = 1.0
"""The pause after etcd has only postponed a join, which needs no backoff."""

_log = structlog.get_logger("objstore.etcd")

_LOST: Final = (
    "most etcd members have lost their data. Unless the nodes rebuild etcd by themselves, "
    "mount their drives, or else run `objstore-node cluster recover`"
)
_VOTER_OFFLINE: Final = (
    "etcd before 3.5.30 adds no member while another is offline: start or remove the offline nodes"
)
_FIREWALL_THERE: Final = "this node cannot connect to etcd on the other nodes: open the two TCP ports above their peer ports"


class LocalMember:
    """Supervises this node's etcd process. The process runs only while the `run` coroutine does."""

    def __init__(  # noqa: PLR0913 - keyword arguments
        self,
        directory: Path,
        nodes: Sequence[NodeAddress],
        own: NodeAddress,
        *,
        program: EtcdProgram,
        credentials: MemberCredentials,
        cluster: KnownCluster,
        ports: MemberPorts,
    ) -> None:
        """`own` is this node's address, `credentials` holds its TLS credentials, and `cluster` is its local view of the cluster.

        `nodes` lists the initial nodes during bootstrap, and later all nodes with data directories. The sequence is not copied,
        so the caller's later changes to it take effect.
        """
        self._files = MemberFiles(directory, own)
        self._nodes = nodes
        self._own = own
        self._ports = ports
        self._program = program
        self._credentials = credentials
        self._cluster = cluster
        self._retry_s = RETRY_MIN_S
        self._join_timeout_s = timeouts.current.etcd_join_s
        self._last_warning: object = None
        self._woken = asyncio.Event()
        self.pid = 0
        """The ID of the etcd process, or 0 while none is running."""
        self.problem = ""
        """Why this node cannot run a member, and the remedy. It is shown without authentication, so it names no address."""
        self.has_wrong_version = False
        self._is_joining = False
        self._failures = FailedStarts()
        self._generation = 0
        """The number of the recovery that created this member's etcd, or 0."""
        self._has_exited = False
        """Whether the etcd process has exited by itself. If so, the node checks whether its member was removed from etcd."""
        self.serving = asyncio.Event()
        """Set when the etcd process has served its first quorum read, and cleared when the process exits."""

    async def report(self) -> MemberReport:
        """Return the state of this node's etcd member, as it is reported to other nodes. Raises `OSError`."""
        found = MemberSummary(self._generation, has_data=True)
        if not self.serving.is_set():
            found = await self._on_drive(self._files.summary)
        is_known = found.has_data or self._cluster.has_cluster()
        state = MemberState.MEMBER if is_known else MemberState.BLANK
        return MemberReport(
            standing=MemberState.FOUNDING if found.is_bootstrapping else state,
            founding=initial_cluster_option(self._nodes),
            recoveries=found.generation or 0,
            is_serving=self.serving.is_set(),
            has_program=not self.problem,
            version=self._program.version,
            has_data=found.has_data,
            is_joining=self._is_joining,
            generation=found.generation,
        )

    @property
    def is_damaged(self) -> bool:
        """Whether etcd keeps exiting, and nothing but its data explains that."""
        return self._failures.suspects_data and not self.serving.is_set()

    def wake(self) -> None:
        """Decide again soon whether to join, because the nodes have changed."""
        if not (self.pid or self.problem):
            self._retry_s = RETRY_MIN_S
            self._woken.set()

    async def run(self) -> None:
        """Keep the etcd process running, restarting it after each exit. Stop it when cancelled."""
        while True:
            self._woken.clear()
            try:
                options = await self._start_options()
                if options is not None:
                    await self._run_once(options)
            except ObjstoreError as error:
                with suppress(OSError):
                    await self._log_failed_start(error)
            except OSError as error:
                self._warn("etcd_has_no_drive", str(error))
            finally:
                self._is_joining = False
            await wait_for_event(self._woken, self._retry_s * random.uniform(0.5, 1.0))  # noqa: S311 - jitter
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)

    async def _log_failed_start(self, error: ObjstoreError) -> None:
        """Log why the member could not start or join, with the remedy if one is known."""
        if is_postponed(error):
            self._retry_s = _POSTPONED_S
            if "unhealthy" in str(error) and await self._is_any_node_offline():
                self._warn("etcd_cannot_join", str(error), next_step=_VOTER_OFFLINE)
            else:
                self._warn("etcd_join_postponed", str(error), is_routine=True)
        elif is_lost(self._nodes, await self._reports()):
            self._warn("etcd_cannot_join", str(error), next_step=_LOST)
        else:
            self._warn("etcd_cannot_join", str(error))

    async def _is_any_node_offline(self) -> bool:
        nodes = set(self._nodes)
        return not nodes.issubset(await self._reports())

    async def _on_drive(self, work: Callable[..., T], *arguments: object) -> T:
        """Run blocking work on the member's drive in a thread. Raises `OSError`, also if the drive hangs."""
        return await in_folder(self._files.directory, partial(work, *arguments))

    # --- before a start

    async def _start_options(self) -> list[str] | None:
        """Return the command-line options with which etcd restarts, bootstraps or joins a cluster, or None if etcd must wait.

        After None, the caller tries again later. Only a bootstrap creates the member's directory, so that a missing drive
        is not mistaken for an empty one.
        """
        files = self._files
        if await self._meets_other_cluster():
            foreign = [str(node) for node in self._cluster.foreign_nodes()]
            self._warn("etcd_waits_for_other_cluster", foreign)
            return None
        if self._failures.suspects_data:
            await self._give_up_data()
        found = await self._on_drive(files.summary)
        if not (found.has_data or found.is_bootstrapping):
            return await self._first_start()
        generation = found.generation
        if generation is None:
            generation = await self._cluster.recoveries()
        reports = await self._reports()
        self._generation = generation
        if await self._is_obsolete(found, reports):
            self._warn("etcd_was_removed", str(self._own))
            await self._on_drive(files.set_aside)
            return await self._first_start()
        read = partial(read_state, files.data)  # Reports need not wait for this long read.
        stored = await in_folder(files.data, read, limit_s=maintenance.CALL_S)
        if not await self._does_version_fit(stored.members, reports, stored):
            return None
        self._is_joining = found.is_joining
        return [] if found.has_data else await self._on_drive(files.bootstrap_options)

    def _is_outnumbered(self) -> bool:
        """Return whether at least half of the nodes, and at least two, belong to another cluster.

        A single foreign node stops nothing, because it waits in its start while no peer accepts it.
        """
        count = len(self._cluster.foreign_nodes())
        return count > 1 and 2 * count >= len(self._nodes)

    async def _meets_other_cluster(self) -> bool:
        """Return whether the member must wait because it could meet the members of another cluster.

        A foreign member is harmless if this cluster's etcd already serves beside it.
        """
        urls = [node.member_url for node in self._cluster.foreign_nodes()]
        if not urls or self._is_outnumbered():
            return bool(urls)
        if any(report.is_serving for report in (await self._reports()).values()):
            return False
        return bool(await running_versions(urls, self._credentials.client_context))

    async def _first_start(self) -> list[str] | None:
        """Return the options with which a member without data bootstraps or joins etcd, or None if it must wait."""
        # A new node, or one whose last join failed, joins even if no member is needed, to show that its etcd works.
        is_unproven = await self._cluster.awaits_admission() or bool(self.problem)
        is_trial = is_unproven and await self._cluster.is_eligible()
        if not (await self._cluster.target_size() or is_trial):
            self.problem = ""
            return None
        founding = initial_cluster_option(self._nodes)
        reports = await self._reports()
        step = next_step(self._nodes, reports)
        self._generation = max(report.recoveries for report in reports.values())
        if step is StartAction.JOIN:
            is_there = await self._on_drive(os.path.isdir, self._files.directory)
            return await self._join(reports) if is_there else None
        if step is StartAction.BOOTSTRAP:
            if await self._has_program():
                others = [reports[n].version for n in first_members(self._nodes) if n != self._own]
                if self._accept_version(founding_problem(self._program.version, others)):
                    return await self._on_drive(self._files.begin_bootstrap, founding)
        elif step is StartAction.COMPARE:
            others = [str(node) for node, report in reports.items() if report.founding != founding]
            self._warn("etcd_waits_for_the_same_list_on_all_nodes", sorted(others), own=founding)
        else:
            silent = sorted(str(node) for node in self._nodes if node not in reports)
            self._warn("etcd_waits_for_first_start_of", silent)
        return None

    async def _reports(self) -> Reports:
        """Return the member reports of this node and of the other nodes that respond."""
        others = [node for node in self._nodes if node != self._own]
        own = replace(await self.report(), recoveries=await self._cluster.recoveries())
        return {self._own: own, **await self._cluster.member_reports(others)}

    async def _has_program(self) -> bool:
        """Return whether a usable etcd is installed. Its version is read again, because an upgrade may have replaced it."""
        try:
            self._program = await self._program.reread()
        except ControlStoreUnfit as error:
            self._program.version = NO_ETCD
            return self._accept_version(error.message)
        return True

    async def _does_version_fit(
        self, members: Sequence[MemberInfo | StoredMember], reports: Reports, stored: StoredState
    ) -> bool:
        """Return whether the installed etcd may start beside these members."""
        if not await self._has_program():
            return False
        own_urls = {self._own.member_url, await self._on_drive(self._files.address)}
        listed = {url for member in members for url in member.urls} - own_urls
        installed = {node.member_url: report.version for node, report in reports.items()}
        asked = (listed | installed.keys()) - own_urls
        running = await running_versions(asked, self._credentials.client_context)
        return self._accept_version(
            version_problem(
                self._program.version,
                stored.cluster_version,
                running=running.values(),
                stopped=[installed.get(url, "") for url in listed - running.keys()],
                has_learners=any(each.is_learner for each in stored.members),
            )
        )

    def _accept_version(self, problem: str) -> bool:
        """Record the problem of the installed version, or clear an earlier one. Return True if `problem` is empty."""
        if problem:
            self._fail("etcd_version_refused", problem)
        elif self.has_wrong_version:
            self.problem = ""
        self.has_wrong_version = bool(problem)
        return not problem

    async def _give_up_data(self) -> None:
        """Remove this node's damaged member, so that it joins as a new one. Without a quorum of the others, keep it."""
        if len(self._nodes) == 1:
            return
        with suppress(Unavailable), self._client_of_others() as client:
            await quorum_read(client)
            own = entry_of(await list_members(client), self._own)
            if own is not None:
                await remove_member(client, own)
            await self._on_drive(self._files.set_aside)
            self._failures.note_rebuilt()
            _log.warning("etcd_member_rebuilt", old_data=str(self._files.lost))

    async def _is_obsolete(self, found: MemberSummary, reports: Reports) -> bool:
        """Return whether the local etcd data is obsolete: its member was removed, or `cluster recover` has replaced etcd."""
        newest = max(self._cluster.fence(), *(report.recoveries for report in reports.values()))
        if newest > self._generation:
            return True
        if not found.has_data:
            return False
        return (self._has_exited or found.is_joining) and not await self._is_listed()

    async def _is_listed(self) -> bool:
        """Return whether this node is still in etcd's member list. Return True if no other member is reachable."""
        if len(self._nodes) == 1:
            return True
        known = {self._own.member_url, await self._on_drive(self._files.address)}
        with suppress(Unavailable), self._client_of_others() as client:
            return any(known.intersection(each.urls) for each in await list_members(client))
        return True

    def _client_of_others(self) -> closing[EtcdClient]:
        """Return an etcd client that connects to the members on the other nodes."""
        return self._client([node for node in self._nodes if node != self._own] or [self._own])

    def _client(self, nodes: Sequence[NodeAddress], call_s: float = 6.0) -> closing[EtcdClient]:
        urls = [node.client_url for node in nodes]
        tls = self._credentials.client_context
        return closing(EtcdClient(EtcdSettings(urls, "objstore/", tls=tls, call_s=call_s)))

    async def _host_problem(self) -> str:
        """Return why this machine cannot run etcd, such as a busy port or a full drive, or an empty string."""
        return self._ports.claim() or await self._on_drive(host_problem, self._files.directory)

    # --- joining

    async def _join(self, reports: Reports) -> list[str] | None:
        """Add this node to etcd as a learner, and return its start options. Return None if it cannot join now."""
        if len(self._nodes) == 1:
            self._warn("etcd_is_lost", "this node ran the only etcd member", next_step=_LOST)
            return None
        serving = [node.member_url for node, report in reports.items() if report.is_serving]
        if serving and not await running_versions(serving, self._credentials.client_context):
            self._fail("etcd_cannot_join", _FIREWALL_THERE)
            return None
        with self._client_of_others() as client:
            members = await list_members(client)
            if not await self._does_version_fit(members, reports, StoredState()):
                return None
            problem = await self._host_problem()
            if problem:
                self._fail("etcd_cannot_join", problem)
                return None
            self._is_joining = True
            await remove_abandoned_learners(client, self._cluster.member_reports)
            listed = await add_learner(client, self._own)
            return await self._on_drive(self._files.begin_joining, listed, self._generation)

    async def _finish_join(self) -> bool:
        """Wait until the learner has caught up, and promote it. Return False if it must be removed instead."""
        timeout_s = self._join_timeout_s * random.uniform(1.0, 1.5)  # noqa: S311 - jitter
        with suppress(TimeoutError), self._client_of_others() as client:
            async with asyncio.timeout(timeout_s):
                while True:
                    with suppress(ObjstoreError):
                        is_voter = await self._try_promotion(client)
                        if is_voter is not None:
                            return is_voter
                    await asyncio.sleep(RETRY_MIN_S)
        self._join_timeout_s = min(2 * self._join_timeout_s, _JOIN_TIMEOUT_MAX_S)
        self._fail(
            "etcd_join_stalled",
            "etcd did not catch up with the other members in time: check that all nodes reach each other's etcd ports",
        )
        return False

    async def _try_promotion(self, client: EtcdClient) -> bool | None:
        """Try to promote the learner. Return True if it has a vote, False if it must leave, and None if it is too early."""
        members = await list_members(client)
        own = entry_of(members, self._own)
        # A member publishes its client URL through the log, so it has reached the leader and runs.
        if own is None or not own.client_urls:
            return None
        if not own.is_learner:
            return True
        voters = [n for n in self._nodes if n != self._own and entry_of(members, n) is not None]
        if not await self._cluster.is_reachable(voters):
            ports = f"{self._own.port + CLIENT_OFFSET} and {self._own.port + MEMBER_OFFSET}"
            self._fail(
                "etcd_cannot_join",
                f"other nodes cannot connect to etcd here: open TCP ports {ports}",
            )
            return False
        self.problem = ""
        await self._cluster.admit()
        if not await self._cluster.target_size():
            self._warn("etcd_has_all_members", "this node needs no etcd member", is_routine=True)
            return False
        await promote(client, own)
        return True

    async def _withdraw(self) -> None:
        """Remove this node's learner after its process has ended. A promotion may have succeeded without a response."""
        with self._client_of_others() as client:
            await quorum_read(client)
            own = entry_of(await list_members(client), self._own)
            if own is not None and own.is_learner:
                await remove_member(client, own)
            if own is None or own.is_learner:
                await self._on_drive(self._files.set_aside)
                self._failures = FailedStarts()  # No data is left that could be damaged.

    # --- while etcd runs

    async def _run_once(self, start: list[str]) -> None:
        """Run etcd with the options `start` until it exits. A learner is promoted meanwhile, or else removed afterwards."""
        release = partial(release_ballast_if_full, self._files.directory)
        await in_folder(self._files.data, release, limit_s=maintenance.CALL_S)
        clock = asyncio.get_running_loop().time
        started_s = clock()
        diagnosis = ExitDiagnosis()
        is_wanted = True  # False if the node itself ends a learner.
        options = await self._on_drive(member_options, self._own, self._files.data)
        options += [*start, *self._ports.options(self._program.version)]

        async def watch() -> None:
            nonlocal is_wanted
            is_wanted = not self._is_joining or await self._finish_join()
            if is_wanted:
                await self._serve()
            kill()

        async def watch_generation() -> None:
            """Kill etcd once the other nodes have rebuilt it, or most of them have returned with other volumes."""
            while self._cluster.fence() <= self._generation and not self._is_outnumbered():  # noqa: ASYNC110 - a cheap read
                await asyncio.sleep(_CHECK_S)
            kill()

        def kill() -> None:
            with suppress(ProcessLookupError):
                process.kill()

        try:
            async with running_etcd(self._program, options, self._credentials) as process:
                self.pid = process.pid
                self._ports.note_start(process)
                async with background(watch, watch_generation):
                    await read_log(process, diagnosis)
        finally:
            self.serving.clear()
            self.pid = 0
        if is_wanted:
            await self._record_exit(diagnosis, process.returncode, ran_s=clock() - started_s)
        if self._is_joining:
            await self._withdraw()

    async def _record_exit(
        self, diagnosis: ExitDiagnosis, code: int | None, *, ran_s: float
    ) -> None:
        """Log why etcd has exited, and count the exit toward the suspicion that its data is damaged."""
        if ran_s >= STEADY_S:
            self._retry_s = RETRY_MIN_S
        self._has_exited = True
        problem = await self._host_problem()
        is_explained = bool(problem) or diagnosis.is_external(code)
        self._failures.note_exit(ran_s=ran_s, is_explained=is_explained)
        causes = [cause for cause in (problem, diagnosis.cause) if cause]
        self._warn("etcd_ended", "; ".join(causes), code=code)
        if diagnosis.is_removed:
            # The member list cannot show this if a member on other volumes has taken the same address.
            self._warn("etcd_was_removed", str(self._own))
            await self._on_drive(self._files.set_aside)
        if problem or self._is_joining:
            self.problem = problem or "etcd exits when it joins: see `etcd_ended` in the log"

    async def _serve(self) -> None:
        """Wait until the local etcd serves a quorum read, and set `serving`.

        Then, until cancelled, periodically correct the member's URL in etcd's member list, maintain its database, and recreate
        the ballast files, which reserve disk space for etcd.
        """
        self._is_joining = False
        self.problem = ""
        directory = self._files.directory
        with (
            self._client([self._own]) as client,
            self._client([self._own], maintenance.CALL_S) as maintenance_client,
        ):
            while True:
                with suppress(Unavailable, TimeoutError):
                    await quorum_read(client)
                    await correct_address(client, self._own)
                    await self._on_drive(self._files.record_served, self._generation)
                    break
                await asyncio.sleep(RETRY_MIN_S)
            self._last_warning = None
            self.serving.set()
            _log.info("etcd_serves", member=str(self._own))
            upkeep = maintenance.Maintenance(maintenance_client, directory, random.Random())  # noqa: S311 - jitter
            for checks in count(1):
                with suppress(Unavailable, OSError):
                    await upkeep.check()
                await asyncio.sleep(_CHECK_S)
                if checks % _CHECKS_PER_BALLAST == 0:
                    with suppress(TimeoutError):
                        await in_folder(self._files.data, partial(hold_ballast, directory))
                with suppress(Unavailable):
                    await correct_address(client, self._own)

    def _fail(self, event: str, problem: str) -> None:
        """Log a problem, and show it in the status of the node."""
        self.problem = problem
        self._warn(event, problem)

    def _warn(self, event: str, cause: object, *, is_routine: bool = False, **more: object) -> None:
        """Log why the member is not running, unless the last message gave the same reason."""
        if self._last_warning != (event, cause, more):
            self._last_warning = (event, cause, more)
            (_log.info if is_routine else _log.warning)(event, cause=cause, **more)
