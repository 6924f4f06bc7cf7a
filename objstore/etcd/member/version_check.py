"""Decides whether the installed etcd may start as a member, because etcd itself admits members that crash the others.

    * etcd refuses to run below the *cluster version*, which rises as soon as all members run a newer minor version.
    * Members must be within one minor version of each other. etcd 3.6 writes log entries on which etcd 3.4 panics at every start.

A minor version can be skipped only if every member has the new one installed, as when the only member is upgraded.
"""

from __future__ import annotations

import asyncio
import re
import ssl
from collections.abc import Collection, Iterable, Mapping
from contextlib import closing
from typing import Final

from objstore.etcd.client.messages import VersionReply, decode_reply
from objstore.model.errors import CorruptRecord
from objstore.outbound.http import Endpoint, HttpConnection
from objstore.runtime.tasks import gather

__all__ = ["founding_problem", "minor_of", "running_versions", "version_problem"]

_ASK_S: Final = 2.0
_MINOR: Final = re.compile(r"3\.(\d{1,3})\.", re.ASCII)
_REPAIRS_LEARNERS: Final = 6
"""etcd 3.5.1 to 3.5.19 store a promoted member as a learner. etcd 3.6 corrects that, but etcd 3.7 takes its vote away."""


def minor_of(version: str) -> int:
    """Return the minor version, or 0 if it is unknown. etcd reports the cluster version 3.0.0 until it has seen all members."""
    found = _MINOR.match(version)
    return int(found[1]) if found else 0


def version_problem(
    own: str,
    cluster_version: str,
    running: Collection[VersionReply],
    stopped: Iterable[str],
    *,
    has_learners: bool = False,
) -> str:
    """Return which version to install instead of `own`, or an empty string if it may start. Pure.

    `running` and `stopped` describe the other members. A stopped one has its installed version, which is empty if unknown.
    `cluster_version` and `has_learners` come from this member's data.
    """
    cluster_minors = [minor_of(reply.etcdcluster) for reply in running]
    cluster_minor = max([minor_of(cluster_version), *cluster_minors])
    running_minors = [minor_of(reply.etcdserver) for reply in running]
    # A stopped member cannot return with a version below that of the cluster.
    stopped_minors = [max(minor_of(version), cluster_minor) for version in stopped]

    lower_limits = [cluster_minor] + [minor - 1 for minor in running_minors]
    upper_limits = [minor + 1 for minor in running_minors + stopped_minors if minor != 0]
    if has_learners and cluster_minor < _REPAIRS_LEARNERS:
        upper_limits.append(_REPAIRS_LEARNERS)
    return _advice(own, oldest=max(lower_limits), newest=min(upper_limits, default=0))


def founding_problem(own: str, founders: Iterable[str]) -> str:
    """Return which version to install instead of `own` before a bootstrap, or an empty string if it may start.

    `founders` are the versions of the other initial members. Two adjacent minor versions are allowed, and include the median.
    """
    all_minors = [minor_of(version) for version in [own, *founders]]
    minors = sorted(minor for minor in all_minors if minor != 0)
    median = minors[(len(minors) - 1) // 2]
    oldest = median - 1 if median - 1 in minors else median
    return _advice(own, oldest, oldest + 1)


def _advice(own: str, oldest: int, newest: int) -> str:
    """Return what to install if `own` is outside the minor versions `oldest` to `newest`. A `newest` of 0 is no limit."""
    if minor_of(own) < oldest:
        return f"etcd {own} is older than the cluster's, and etcd cannot be downgraded: install etcd 3.{oldest}"
    if newest and minor_of(own) > newest:
        return f"etcd {own} is too new for this cluster: install etcd 3.{newest}, and upgrade one minor version at a time"
    return ""


async def running_versions(
    urls: Collection[str], tls: ssl.SSLContext
) -> Mapping[str, VersionReply]:
    """Return the versions of the members that respond at these peer URLs. They need no quorum for that."""

    async def ask(url: str) -> VersionReply | None:
        try:
            async with asyncio.timeout(_ASK_S):
                with closing(await HttpConnection.open(Endpoint.of(url), tls)) as connection:
                    response = await connection.exchange("/version", b"", {}, "GET")
            return decode_reply(response.body, VersionReply)
        except (OSError, ValueError, CorruptRecord):
            return None

    replies = zip(urls, await gather(ask(url) for url in urls), strict=True)
    return {url: reply for url, reply in replies if reply is not None}
