"""Failure detection timeouts. A process has one set, `current`, which tests replace as a whole."""

from __future__ import annotations

from typing import NamedTuple

__all__ = ["Timeouts", "allow_spin_up", "current"]


class Timeouts(NamedTuple):
    """The shipped values."""

    stall_s: float = 1.0
    """A drive is stalled if it completes no pending operation for this long, plus an allowance for scheduling lag."""
    hung_s: float = 30.0
    """A drive that has stalled for this long is offline, unless the other drives stall too."""
    survey_s: float = 10.0
    """How long the start and the shutdown wait for a directory, if the others respond at once."""
    latency_round_s: float = 2.0
    """The interval at which the latencies of the drives are compared."""
    spin_up_s: float = 0.0
    """The time that a sleeping disk may need to respond. See `allow_spin_up`."""
    awake_s: float = 15.0
    """With `drive_sleep`, housekeeping uses the drives for this long after other work has."""
    suspect_s: float = 10.0
    """How long a stalled drive may lead no partition after it responds again."""
    mirror_stall_s: float = 6.0
    """For a write to the mirror of etcd. On an overloaded machine, a healthy drive can take 3 seconds."""
    copy_stall_s: float = 60.0
    audit_stall_s: float = 10.0
    heartbeat_s: float = 5.0
    """A drive whose heartbeat file has not changed for this long is no longer in use."""
    drive_poll_s: float = 0.5
    drive_probe_s: float = 10.0
    slow_read_s: float = 2.0
    """After this time, a shard read turns to another drive if there is one."""
    fallback_s: float = 15.0
    """How long uploads avoid a scheme after it failed. Drives may be full, or unresponsive but not yet marked offline."""
    full_grace_s: float = 0.2
    """Delays the failover from a full drive. If most drives fill meanwhile, it could not finish, and so is not begun."""
    takeover_s: float = 1.5
    """How long an assigned leader of a standalone store may take to start serving before it is replaced."""
    election_s: float = 2.5
    """For a round of coordinator election and leader assignment. etcd may silently drop a write during its own election."""
    hedge_s: float = 0.3
    """How long a leader waits for one voter to confirm its leadership for a read, before it also asks the others."""
    demote_s: float = 15.0
    """How long a node is down before its two replicas of a partition become learners."""
    lease_s: float = 2.1
    """The serving lease: the longest time for which a failed node delays a change. All nodes must agree on it."""
    etcd_join_s: float = 20.0
    """For an etcd learner to catch up. It doubles whenever it has not been enough, because only one can join at a time."""
    commit_s: float = 15.0
    """How long a catalog command waits for a majority of the replicas. A request repeats its calls for `retry_s`."""
    retry_s: float = 15.0


current = Timeouts()


def allow_spin_up(seconds: float = 30.0) -> None:
    """Extend the timeouts that a sleeping disk would exceed."""
    global current  # noqa: PLW0603 - see the module docstring
    names = ("spin_up_s", "stall_s", "hung_s", "survey_s", "commit_s", "retry_s")
    added_s = seconds - current.spin_up_s
    current = current._replace(**{name: getattr(current, name) + added_s for name in names})
