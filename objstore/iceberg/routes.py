"""The route table of the REST protocol, and the parser of request paths."""

from __future__ import annotations

from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from objstore.iceberg.errors import BadRequest, MethodNotAllowed, NotFound, Unsupported
from objstore.iceberg.names import SEPARATOR, Namespace, TableName, checked_name, checked_namespace

__all__ = ["ENDPOINTS", "ROOT", "Route", "Target", "resolve"]

ROOT: Final = "/_iceberg"
_NAMESPACE: Final = "{prefix}/namespaces/{namespace}"
_TABLE: Final = f"{_NAMESPACE}/tables/{{table}}"
_VIEW: Final = f"{_NAMESPACE}/views/{{view}}"
_OMITTED: Final = frozenset({"plan", "tasks", "sign", "functions"})
"""Path segments of the operations that this catalog does not have."""


class Route(NamedTuple):
    """One operation."""

    method: str
    path: str
    """Below `/v1/`, as the specification writes it. The prefix is the name of the bucket."""
    operation: str

    @property
    def is_view(self) -> bool:
        return "view" in self.operation

    @property
    def handler(self) -> str:
        """An operation on views shares the handler of that on tables."""
        return self.operation.replace("view", "table")

    @property
    def name(self) -> str:
        """The name in metrics and logs."""
        return "Iceberg" + self.operation.title().replace("_", "")


ROUTES: Final = (
    Route("GET", "config", "get_config"),
    Route("POST", "oauth/tokens", "get_token"),
    Route("GET", "{prefix}/namespaces", "list_namespaces"),
    Route("POST", "{prefix}/namespaces", "create_namespace"),
    Route("GET", _NAMESPACE, "load_namespace"),
    Route("HEAD", _NAMESPACE, "namespace_exists"),
    Route("DELETE", _NAMESPACE, "drop_namespace"),
    Route("POST", f"{_NAMESPACE}/properties", "update_properties"),
    Route("GET", f"{_NAMESPACE}/tables", "list_tables"),
    Route("POST", f"{_NAMESPACE}/tables", "create_table"),
    Route("POST", f"{_NAMESPACE}/register", "register_table"),
    Route("GET", _TABLE, "load_table"),
    Route("HEAD", _TABLE, "table_exists"),
    Route("POST", _TABLE, "update_table"),
    Route("DELETE", _TABLE, "drop_table"),
    Route("GET", f"{_TABLE}/credentials", "load_credentials"),
    Route("POST", f"{_TABLE}/metrics", "report_metrics"),
    Route("POST", "{prefix}/tables/rename", "rename_table"),
    Route("POST", "{prefix}/transactions/commit", "commit_transaction"),
    Route("GET", f"{_NAMESPACE}/views", "list_views"),
    Route("POST", f"{_NAMESPACE}/views", "create_view"),
    Route("POST", f"{_NAMESPACE}/register-view", "register_view"),
    Route("GET", _VIEW, "load_view"),
    Route("HEAD", _VIEW, "view_exists"),
    Route("POST", _VIEW, "update_view"),
    Route("DELETE", _VIEW, "drop_view"),
    Route("POST", "{prefix}/views/rename", "rename_view"),
)
ENDPOINTS: Final = [f"{row.method} /v1/{row.path}" for row in ROUTES if "{prefix}" in row.path]
_PATTERNS: Final = [(row, f"{ROOT}/v1/{row.path}".split("/")) for row in ROUTES]


class Target(NamedTuple):
    """The route of a request, with the parameters in its path."""

    route: Route
    bucket: str = ""
    namespace: Namespace = ()
    name: str = ""

    @property
    def table(self) -> TableName:
        return self.named(self.name)

    def named(self, name: str) -> TableName:
        """Return the identifier of a table or view in the path's namespace."""
        return TableName(self.namespace, checked_name(name), self.route.is_view)


def resolve(method: str, raw_path: bytes) -> Target:
    try:
        # Java's client encodes a space as a plus sign.
        segments = [unquote_to_bytes(s).decode() for s in raw_path.replace(b"+", b" ").split(b"/")]
    except UnicodeDecodeError as error:
        raise BadRequest("The path is not valid UTF-8.") from error
    allowed = []
    for route, pattern in _PATTERNS:
        pairs = zip(pattern, segments, strict=True)
        if len(pattern) == len(segments) and all(p == s or p[:1] == "{" for p, s in pairs):
            if route.method == method:
                return _target(route, dict(zip(pattern, segments, strict=True)))
            allowed.append(route.method)
    if allowed:
        raise MethodNotAllowed(f"This path takes {', '.join(allowed)}.")
    if not _OMITTED.isdisjoint(segments):
        raise Unsupported("This catalog has no functions, scan planning or remote signing.")
    raise NotFound(
        f"No operation has this path. The catalog's URI ends with {ROOT}, and the warehouse is the name of a bucket."
    )


def _target(route: Route, values: dict[str, str]) -> Target:
    namespace, table = values.get("{namespace}"), values.get("{table}", values.get("{view}"))
    return Target(
        route,
        values.get("{prefix}", ""),
        () if namespace is None else checked_namespace(tuple(namespace.split(SEPARATOR))),
        "" if table is None else checked_name(table),
    )
