"""The JSON gateway of the etcd model. The shipped client runs on it unchanged."""

from __future__ import annotations

import asyncio
import operator
from binascii import a2b_base64
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

from objstore.outbound.http import Endpoint, HttpAnswer
from tests.kit.control_simulation.etcd import Entry, EtcdModel, Member, Server
from tests.kit.control_simulation.loop import PROCESS
from tests.kit.control_simulation.network import ETCD, Route

__all__ = ["VERSION", "connect"]

VERSION: Final = "3.5.30"
_COMPARISONS: Final = {"EQUAL": operator.eq, "GREATER": operator.gt, "LESS": operator.lt}

_Json = dict[str, Any]


class _Rejected(Exception):
    """An error response."""


async def connect(model: EtcdModel, endpoint: Endpoint, _tls: object) -> _Connection:
    """Stands in for `HttpConnection.open`."""
    route = Route(PROCESS.get().host, endpoint.host, ETCD)
    await model.network.cross(route)
    for server in model.servers:
        if endpoint.url in {server.url, server.client_url}:
            connection = _Connection(server, endpoint, route)
            await connection.until(lambda: server.is_published or endpoint.url == server.url)  # noqa: B023 - awaited here
            return connection
    raise ConnectionRefusedError


class _Connection:
    def __init__(self, server: Server, endpoint: Endpoint, route: Route) -> None:
        self.endpoint, self._server, self._route = endpoint, server, route
        self._is_idle = True
        self._watch: _Json = {}
        self._next_revision = 0

    @property
    def is_reusable(self) -> bool:
        return self._is_idle and self._server.returncode is None

    def close(self) -> None:
        self._is_idle = False

    async def until(self, condition: Callable[[], object]) -> None:
        while not (self._server.process.is_running and condition()):
            if self._server.returncode is not None:
                raise ConnectionResetError
            await self._server.changed.wait()

    async def exchange(self, path: str, body: bytes, *_: object) -> HttpAnswer:
        server, self._is_idle = self._server, False
        network, handler = server.model.network, _HANDLERS[path]
        if self._route in network.cut:
            await network.cross(self._route)
        await self.until(lambda: True)
        is_learner = server.head.members.get(server.id, Member("")).is_learner
        if is_learner and handler not in {_version, _status}:
            handler = _reject_as_learner
        try:
            is_local = handler in {_version, _status, _list, _reject_as_learner}
            await self.until(lambda: is_local or server.working_leader())
            source = server if is_local or server.leader is None else server.leader
            reply, head = handler(source, msgspec.json.decode(body or b"{}")), source.head
            reply["header"] = {
                "cluster_id": head.cluster,
                "member_id": server.id,
                "revision": head.revision,
                "raft_term": head.term,
            }
            answer = HttpAnswer(200, msgspec.json.encode(reply))
        except _Rejected as error:
            answer = HttpAnswer(400, msgspec.json.encode({"message": f"etcdserver: {error}"}))
        await network.cross(self._route)
        await self.until(lambda: True)
        self._is_idle = True
        return answer

    def send(self, _path: str, body: bytes, _headers: object) -> None:
        self._is_idle, self._watch = False, msgspec.json.decode(body)["create_request"]

    async def receive(self) -> bytes:
        """Return the next message of the watch. It ends when the member has no leader."""
        server, first = self._server, self._next_revision
        await self.until(lambda: server.leader is None or server.head.revision >= first)
        await server.model.network.cross(self._route)
        await self.until(lambda: True)
        if not first and server.leader is not None:
            self._next_revision = self._watch["start_revision"]
            return b'{"result": {"created": true}}\n'
        if server.leader is None:
            return b'{"error": {"message": "etcdserver: no leader"}}\n'
        events: list[_Json] = []
        entry: Entry | None = server.head
        start, end = _bounds(self._watch)
        while entry is not None and entry.revision >= first:
            events[:0] = [event for event in entry.events if start <= event["kv"]["key"] < end]
            entry = entry.previous
        self._next_revision = server.head.revision + 1
        return msgspec.json.encode({"result": {"events": events}}) + b"\n"


def _bounds(request: _Json) -> tuple[bytes, bytes]:
    start = a2b_base64(request["key"])
    return start, a2b_base64(request.get("range_end", "")) or start + b"\0"


def _range(leader: Server, request: _Json) -> _Json:
    entry, (start, end) = leader.head, _bounds(request)
    revision = request.get("revision") or entry.revision
    if revision > entry.revision:
        raise _Rejected("mvcc: required revision is a future revision")
    while entry.previous is not None and entry.revision > revision:
        entry = entry.previous
    keys = sorted(entry.items) if "range_end" in request else {start} & entry.items.keys()
    found = [entry.items[key] for key in keys if start <= key < end]
    limit = request.get("limit") or len(found)
    return {"kvs": found[:limit], "more": len(found) > limit}


def _apply(leader: Server, operations: Sequence[_Json]) -> list[_Json]:
    items, revision = dict(leader.head.items), leader.head.revision + 1
    events: list[_Json] = []
    responses: list[_Json] = []
    for ((kind, request),) in map(dict.items, operations):
        key = a2b_base64(request["key"])
        item = {"key": key, "value": a2b_base64(request.get("value", "")), "mod_revision": revision}
        if kind == "request_range":
            responses.append({"response_range": _range(leader, request)})
        elif kind == "request_put":
            items[key] = item
            events.append({"kv": item})
            responses.append({})
        else:
            responses.append({"response_delete_range": {"deleted": int(key in items)}})
            events += [{"kv": item, "type": "DELETE"}] if items.pop(key, None) else []
    if events:
        leader.commit(items=items, revision=revision, events=events)
    return responses


def _transaction(leader: Server, request: _Json) -> _Json:
    leader.model.on_transaction(leader.head, request)

    def holds(condition: _Json) -> bool:
        item = leader.head.items.get(a2b_base64(condition["key"]), {})
        return bool(
            _COMPARISONS[condition["result"]](
                item.get("mod_revision", 0), condition["mod_revision"]
            )
        )

    succeeded = all(map(holds, request["compare"]))
    return {
        "succeeded": succeeded,
        "responses": _apply(leader, request.get("success" if succeeded else "failure", ())),
    }


def _reject_as_learner(_server: Server, _request: _Json) -> _Json:
    raise _Rejected("rpc not supported for learner")


def _version(_server: Server, _request: _Json) -> _Json:
    return {"etcdserver": VERSION, "etcdcluster": "3.5.0"}


def _status(server: Server, _request: _Json) -> _Json:
    return {"leader": server.leader.id if server.leader else 0}


def _list(server: Server, _request: _Json) -> _Json:
    members = [
        {
            "ID": number,
            "name": name,
            "peerURLs": [url],
            "clientURLs": [client] if client else [],
            "isLearner": is_learner,
        }
        for number, (url, is_learner, name, client) in server.head.members.items()
    ]
    return {"members": members}


def _steady(leader: Server) -> set[int]:
    since_s = asyncio.get_running_loop().time() - leader.model.healthy_after_s
    return {each.id for each in leader.followers() if each is leader or each.started_s <= since_s}


def _add(leader: Server, request: _Json) -> _Json:
    members, (url,) = leader.head.members, request["peerURLs"]
    if not _steady(leader).issuperset(leader.head.voters):
        raise _Rejected("unhealthy cluster")
    if any(member.url == url for member in members.values()):
        raise _Rejected("Peer URLs already exists")
    if any(member.is_learner for member in members.values()):
        raise _Rejected("too many learner members in cluster")
    leader.commit(
        members={**members, leader.model.chance.getrandbits(48): Member(url, is_learner=True)}
    )
    return _list(leader, {})


def _member(leader: Server, request: _Json) -> tuple[int, Member]:
    if (number := int(request["ID"])) not in leader.head.members:
        raise _Rejected("member not found")
    return number, leader.head.members[number]


def _remove(leader: Server, request: _Json) -> _Json:
    (number, member), head = _member(leader, request), leader.head
    rest = set(head.voters) - {number}
    is_active = any(each.id == number for each in leader.followers())
    if is_active and not member.is_learner and 2 * len(rest & _steady(leader)) <= len(rest):
        raise _Rejected("unhealthy cluster")
    leader.commit(
        members={n: m for n, m in head.members.items() if n != number},
        removed=head.removed | {number},
    )
    leader.model.reconsider()
    return {}


def _promote(leader: Server, request: _Json) -> _Json:
    number, member = _member(leader, request)
    if not member.is_learner or leader.acknowledged.get(number) != leader.head.index:
        raise _Rejected("can only promote a learner member which is in sync with leader")
    leader.commit(members={**leader.head.members, number: member._replace(is_learner=False)})
    leader.model.reconsider()
    return {}


def _update(leader: Server, request: _Json) -> _Json:
    (number, member), (url,) = _member(leader, request), request["peerURLs"]
    if any(other.url == url for other in leader.head.members.values()):
        raise _Rejected("Peer URLs already exists")
    leader.commit(members={**leader.head.members, number: member._replace(url=url)})
    return {}


_HANDLERS: Final[dict[str, Callable[[Server, _Json], _Json]]] = {
    "/version": _version,
    "/v3/kv/range": _range,
    "/v3/kv/put": lambda leader, request: _apply(leader, [{"request_put": request}])[0],
    "/v3/kv/deleterange": lambda leader, request: _apply(
        leader, [{"request_delete_range": request}]
    )[0]["response_delete_range"],
    "/v3/kv/txn": _transaction,
    "/v3/cluster/member/list": _list,
    "/v3/cluster/member/add": _add,
    "/v3/cluster/member/remove": _remove,
    "/v3/cluster/member/promote": _promote,
    "/v3/cluster/member/update": _update,
    "/v3/maintenance/status": _status,
    "/v3/maintenance/transfer-leadership": lambda _leader, _request: {},
}
