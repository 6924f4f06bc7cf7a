"""Random creations, commits and registrations go to objstore and to the catalog of Iceberg's Java library.

Both must accept or reject each request alike, and Java must load equal metadata from both.
`OBJSTORE_SEQUENCES` sets the number of sequences, and `OBJSTORE_SEED` the seed of the first.
"""

from __future__ import annotations

import http.client
import json
import os
import re
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any, NamedTuple, Self
from urllib.parse import urlencode

import pytest

from objstore.operating_system.clock import SystemClock
from objstore.testing import S3Server
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall
from objstore.testing.warehouses import make_warehouse
from tests.kit.clients.iceberg_requests import FOLDER, UUID, Requests, update
from tests.kit.clients.iceberg_schemas import OTHER_UUID, places
from tests.needs import CLIENTS_CACHE, require

SEQUENCES = int(os.environ.get("OBJSTORE_SEQUENCES", "1000"))
SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
DELIBERATE = {
    # Each reason has a pattern for our response, and one for Java's. First, what only we reject.
    "Locations are in the warehouse": ("400 The location", "200"),
    "A UUID is well-formed and never changes": ("400 (Cannot reassign|Invalid) uuid", "200"),
    "Only the released format versions exist": ("400 Table format version", "200"),
    "Readers would misunderstand the table": (
        "400 .*((field-id|key-id .*) is repeated|ID -1 is reserved|must be 0 in v1)",
        "200",
    ),
    "A codec is checked when it is set, not when it is used": ("400 .*compression-codec", "200"),
    "Java converts some values of a wrong type": (
        r"400 .*Expected.*\.(properties|location|stage-create|default-namespace|\w+-log`)",
        "200",
    ),
    "A commit without updates is probably misspelled": (
        r"400 .*(required field `updates`|got `null` - at `\$\.updates`)",
        "200|409",
    ),
    # Another status.
    "After a 409, a client retries with new sequence numbers and row IDs": (
        "409 Cannot add (a )?snapshot",
        "200|400",
    ),
    "The whole commit is parsed before it can be stale": (
        "400 (?!Cannot add.*(sequence|behind))",
        "409 .*please retry",
    ),
    "Whether the table exists is checked first": ("404|409 .*table already exists", "400"),
    # What only we accept. Release 0.2.0 did so too.
    "A commit that added a snapshot can be sent again": ("200 resent", "400|409"),
    "The times of a registered file are put in order": (
        "200 registered",
        "400 .*(Expected sorted|Invalid update timestamp)",
    ),
    "Null means absent": (
        "200|409",
        "400 .*(Cannot parse.*: null|stageCreate|literal from null|longValue)",
    ),
    "Fields with an obvious value are optional": (
        "200|409",
        r"400 .*(path must not be null or empty|missing \w+: (fields|spec-id|order-id)|type from json: \{)",
    ),
    "A staged creation needs no location, spec or order": (
        "200",
        '400 .*(location: null|before a (partition|sort)|"(spec|sortOrder)" is null)',
    ),
    "A floating-point default can be an integer": (
        "200|409",
        r"400 .*default as a (float|double) value: -?\d+\b(?!\.)",
    ),
    "-1 can mean an addition that existed already": (
        "200|409",
        "400 .*Cannot set last (added|version)",
    ),
    "Java fails by accident": (
        "200|409",
        r"400 .*(arraySize cannot be negative|Invalid column name: \(empty)",
    ),
}
CONFUSING = {
    # Sequences of actions in one commit for which Java's result is not the reference.
    "Java loses an addition that gets the ID of a removed one": "remove-schemas.*add-schema|remove-partition-specs.*add-spec",
    "Java logs a snapshot that was removed and added again": "set-snapshot-ref( remove-snapshots)+ add-snapshot",
    "Java does not resolve -1 to a view's repeated schema": "add-schema.*add-(schema|view-version).*add-view-version",
}


def removes_own_snapshot(updates: list[Any]) -> bool:
    added = set()
    for one in updates:
        action = (one.get("action") or "").lower()
        if action == "add-snapshot":
            added.add(one["snapshot"]["snapshot-id"])
        elif action == "remove-snapshots" and added.intersection(one["snapshot-ids"]):
            return True
    return False


class Difference(Exception):
    pass


class Response(NamedTuple):
    status: int
    error: str = ""
    metadata: Any = None

    def __str__(self) -> str:
        return f"{self.status} {self.error}"


class Java:
    """The program in `iceberg-java/`."""

    def __init__(self, process: subprocess.Popen) -> None:
        self.process = process

    def call(self, call: str, kind: str, body: Any = None, *, dry: bool = False) -> Response:
        print(
            json.dumps({"call": call, "kind": kind, "body": body, "dry": dry}),
            file=self.process.stdin,
            flush=True,
        )
        return Response(**json.loads(self.process.stdout.readline()))


class Ours:
    """The same calls over one HTTP connection."""

    def __init__(
        self, connection: http.client.HTTPConnection, s3: OwnClient, server: S3Server
    ) -> None:
        self.connection, self.s3, self.server, self.renewal = connection, s3, server, 0.0

    def send(self, method: str, path: str, body: Any = None) -> Response:
        if time.monotonic() > self.renewal:
            form = {
                "grant_type": "client_credentials",
                "client_id": self.server.access_key,
                "client_secret": self.server.secret_key,
            }
            self.connection.request("POST", "/_iceberg/v1/oauth/tokens", urlencode(form))
            self.headers = {
                "Authorization": f"Bearer {json.load(self.connection.getresponse())['access_token']}"
            }
            self.renewal = time.monotonic() + 600
        self.connection.request(
            method, f"/_iceberg/v1/lake/{path}", body and json.dumps(body).encode(), self.headers
        )
        response = self.connection.getresponse()
        found = json.loads(response.read() or "{}")
        return Response(
            response.status, found.get("error", {}).get("message", ""), found.get("metadata")
        )

    def register(self, kind: str, metadata: Any) -> Response:
        self.call("drop", kind)
        uri = f"{FOLDER}/a/metadata/1-registered.metadata.json"
        self.s3.ask(RawCall("PUT", uri.removeprefix("s3:/"), body=json.dumps(metadata).encode()))
        path = "namespaces/db/register-view" if kind == "views" else "namespaces/db/register"
        return self.send("POST", path, {"name": "t", "metadata-location": uri})

    def call(self, call: str, kind: str, body: Any = None) -> Response:
        if call == "register":
            return self.register(kind, body)
        methods = {
            "create": ("POST", ""),
            "commit": ("POST", "/t"),
            "drop": ("DELETE", "/t?purgeRequested=true"),
        }
        return self.send(methods[call][0], f"namespaces/db/{kind}{methods[call][1]}", body)


def now_ms() -> int:
    return SystemClock().now()


def uuid_of(metadata: Any) -> str | None:
    return metadata.get("table-uuid") or metadata.get("view-uuid")


def with_uuid(body: Any, metadata: Any) -> Any:
    uuid = uuid_of(metadata) or OTHER_UUID
    return json.loads(json.dumps(body).replace(UUID, uuid).replace(UUID.upper(), uuid.upper()))


def normalized(before: Any, metadata: Any, started_ms: int) -> Any:
    """Remove what a server chooses freely: its clock, UUIDs, file names, and the order of sets."""
    found = {
        key: value
        for key, value in json.loads(json.dumps(metadata)).items()
        if not key.endswith("-uuid")
    }
    found["keeps-uuid"] = uuid_of(before) in {None, uuid_of(metadata)}
    found["location"] = re.sub(rf"{FOLDER}/t\b.*", "default", found["location"]).rstrip("/")
    found.get("properties", {}).pop("created-at", None)
    if (current := found.get("current-snapshot-id")) not in {None, -1}:
        # The specification implies this branch. We write it out if a registered file lacks it.
        found["refs"].setdefault("main", {"snapshot-id": current, "type": "branch"})
    for node, key in places(found):
        is_time = key in {"timestamp-ms", "last-updated-ms"}
        if key == "metadata-file" or (is_time and started_ms <= node[key] <= now_ms()):
            node[key] = "server"
        elif key in {"statistics", "partition-statistics"}:
            node[key].sort(key=lambda file: file["snapshot-id"])
        elif key == "identifier-field-ids":
            node[key].sort()
    return found


def reason_for(ours: Response, java: Response) -> str:
    for reason, patterns in DELIBERATE.items():
        if all(
            re.match(pattern, str(one), re.DOTALL)
            for pattern, one in zip(patterns, (ours, java), strict=True)
        ):
            return reason
    raise Difference(f"statuses differ:\n  ours: {ours}\n  Java: {java}")


class Sequence:
    """The requests for one table or view, and the state that each catalog has reached."""

    def __init__(self, ours: Ours, java: Java, kind: str, counts: Counter) -> None:
        self.ours, self.java, self.kind, self.counts = ours, java, kind, counts
        self.started_ms = now_ms()
        self.steps: list[tuple[str, Any]] = []
        self.states: tuple[Any, Any] = {}, {}

    def step(self, call: str, body: Any) -> Any:
        """Send a request to both catalogs. If ours accepts it, return the metadata as Java writes it."""
        ours = self.ours.call(call, self.kind, with_uuid(body, self.states[0]))
        if (call, body) in self.steps and ours.metadata == self.states[0]:
            ours = ours._replace(error="resent")
        elif call == "register" and ours.status == 200:
            ours = ours._replace(error="registered")
        self.steps.append((call, body))
        self.counts[f"{self.kind}: {call} {ours.status}"] += 1
        java = self.java_response(call, with_uuid(body, self.states[1]), ours)
        loaded = self.java.call("load", self.kind, ours.metadata) if ours.status == 200 else None
        if loaded and loaded.status != 200:
            raise Difference(f"Java cannot load our metadata: {loaded}")
        is_same = self.compare(call, body, ours._replace(metadata=loaded and loaded.metadata), java)
        if loaded is None:
            return None
        if not is_same or (call, self.kind) == ("create", "views"):
            java = loaded  # Java continues from our result.
            if not body.get("stage-create"):
                assert self.java.call("register", self.kind, java.metadata).status == 200
        self.states = ours.metadata, java.metadata
        return java.metadata

    def compare(self, call: str, body: Any, ours: Response, java: Response) -> bool:
        """Return False for a deliberate difference, and raise any other."""
        parts = (
            [*(body.get("updates") or ()), *(body.get("requirements") or ())]
            if ours.status == 200
            else []
        )
        names = [(one.get("action") or one["type"]).lower() for one in parts]
        try:
            if ours.status != java.status:
                self.counts[f"deliberate: {reason_for(ours, java)}"] += 1
            elif ours.status == 200:
                self.require_equal(call, body, ours.metadata, java.metadata)
                self.counts.update(f"compared: {name}" for name in names)
        except Difference:
            actions = " ".join(names)
            reasons = [text for text, pattern in CONFUSING.items() if re.search(pattern, actions)]
            if ours.error == "resent" and removes_own_snapshot(parts):
                reasons.append("Java applies a resent commit twice if it removed its own snapshot")
            is_confused = re.search("Unloadable|Null|Cannot find source column", java.error)
            if not reasons or not (java.status == 200 or is_confused):
                raise
            self.counts[f"deliberate: {reasons[0]}"] += 1
            return False
        return ours.status == java.status

    def require_equal(self, call: str, body: Any, ours: Any, java: Any) -> None:
        if (call, self.kind) == ("create", "views"):
            # Java's catalog replaces the client's summary and time by its own.
            version = {key: body["view-version"][key] for key in ("summary", "timestamp-ms")}
            java["versions"][0] |= version
            java["version-log"][0]["timestamp-ms"] = version["timestamp-ms"]
        befores = self.states if call == "commit" else ({}, {})
        ours, java = (
            normalized(*pair, self.started_ms) for pair in zip(befores, (ours, java), strict=True)
        )
        for key in ours | java:
            if ours.get(key) != java.get(key):
                raise Difference(
                    f"{key} differs:\n  ours: {ours.get(key)}\n  Java: {java.get(key)}"
                )

    def java_response(self, call: str, body: Any, ours: Response) -> Response:
        """A commit that is both stale and invalid can get either status, so it is sent without its stale requirements."""
        response = self.java.call(call, self.kind, body, dry=ours.status != 200)
        if (call, ours.status, response.status) != ("commit", 400, 409):
            return response
        others = [
            one
            for one in body.get("requirements") or ()
            if self.java.call(call, self.kind, {"requirements": [one]}, dry=True).status != 409
        ]
        return self.java.call(call, self.kind, body | {"requirements": others}, dry=True)

    def generate(self, requests: Requests) -> None:
        table = None
        for _ in range(3):
            table = self.step("create", body := requests.creation())
            if table and body.get("stage-create"):
                table = self.step("commit", body := requests.staged_commit(table))
            if table:
                break
        for _ in requests.several(2, 9) if table else ():
            if "name" in body or requests.chance(0.95):
                body = requests.commit(table)
            table = self.step("commit", body) or table
        if (
            table
            and requests.chance(0.3)
            and (table := self.step("register", requests.foreign_file(table)))
        ):
            self.step("commit", {"updates": [update("set-properties", updates={"a": "b"})]})

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        assert self.ours.call("drop", self.kind).status in {204, 404}
        assert self.java.call("drop", self.kind) == Response(200)


def shrunk(failed: Sequence, difference: Difference) -> str:
    """Remove each step, update and requirement without which the same kind of difference remains."""
    steps, kind = json.loads(json.dumps(failed.steps)), str(difference).partition(":")[0]
    lists = [steps, *(body.get(key) for _, body in steps for key in ("updates", "requirements"))]
    for listed in (one for one in lists if isinstance(one, list)):
        for index in reversed(range(len(listed))):
            removed = listed.pop(index)
            try:
                with Sequence(failed.ours, failed.java, failed.kind, Counter()) as again:
                    for step in steps:
                        again.step(*step)
            except Difference as other:
                if str(other).startswith(kind):
                    difference = other
                    continue
            listed.insert(index, removed)
    return "\n".join([*(f"{call} {json.dumps(body)}" for call, body in steps), str(difference)])


@contextmanager
def catalogs() -> Iterator[tuple[Ours, Java]]:
    home = CLIENTS_CACHE / "iceberg-java"
    command = [
        "java",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-Dslf4j.internal.verbosity=ERROR",
        "-cp",
        f"{home}/classes:{home}/jars/*",
        "ReferenceCatalog",
    ]
    with (
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8"
        ) as process,
        S3Server(buckets="lake", syncs=False) as server,
        closing(
            http.client.HTTPConnection(server.endpoint_url.removeprefix("http://"), timeout=60)
        ) as connection,
        OwnClient(server) as s3,
    ):
        make_warehouse(server, "lake")
        ours = Ours(connection, s3, server)
        assert ours.send("POST", "namespaces", {"namespace": ["db"]}).status == 200
        yield ours, Java(process)


@pytest.mark.extended
@pytest.mark.timeout(300 + SEQUENCES)
def test_random_sequences_have_the_same_results_as_in_java():
    require("iceberg-java")
    counts, failures = Counter(), []
    with catalogs() as (ours, java):
        for seed in range(SEED, SEED + SEQUENCES):
            requests = Requests(seed, now_ms())
            try:
                with Sequence(ours, java, requests.kind, counts) as sequence:
                    sequence.generate(requests)
            except Difference as difference:
                failures.append(
                    f"OBJSTORE_SEED={seed}, {requests.kind}:\n{shrunk(sequence, difference)}"
                )
                print(failures[-1], flush=True)  # noqa: T201 - a long run shows it at once
                if len(failures) == 10:
                    break
    print(*(f"{count:7} {name}" for name, count in sorted(counts.items())), sep="\n")  # noqa: T201 - shown with -s
    if failures:
        pytest.fail("\n\n".join(failures), pytrace=False)
    # Java has 25 kinds of updates and 9 of requirements.
    assert SEQUENCES < 1000 or sum(name.startswith("compared") for name in counts) == 25 + 9
