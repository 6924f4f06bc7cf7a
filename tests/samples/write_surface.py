"""Generator of `surface.json`, the public surface of a release: commands, settings, routes, metrics, log events and test API.

Run it from the repository root, with the release's package first on the import path:

    release=$(mktemp -d) && git archive d37f80e8 objstore | tar -x -C "$release"
    PYTHONPATH=$release .venv/bin/python tests/samples/write_surface.py tests/samples/d37f80e8

`tests/compatibility/test_surface.py` calls the same functions for the current code and compares the results.
"""

import ast
import dataclasses
import http.client
import importlib
import inspect
import json
import pkgutil
import re
import sys
import tempfile
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path
from urllib.parse import urlencode, urlsplit

import click
from prometheus_client.parser import text_string_to_metric_families

import objstore.testing
from tests.compatibility import discovery
from tests.compatibility.released import dump_sample
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster, http_get
from tests.kit.waiting import wait_until

DEPLOYMENTS = {
    "single": ({"nodes": 1}, ()),
    "multidrive_workers": ({"nodes": 1, "drives": 4}, ("--workers", "2")),
    "cluster": ({"nodes": 3}, ()),
}
"""Arguments of `MixedCluster` and options of `serve`."""
LOG_METHODS = frozenset({"debug", "info", "warning", "error", "exception", "critical", "_warn"})
ADMIN_READS = (
    *("activity", "buckets", "cluster", "metrics", "shares"),
    *("explain?bucket=box&key=large", "search?bucket=box"),
    *("master-keys", "targets", "scrub", "restores?bucket=box", "restore-window?bucket=box"),
)


def plain(value):
    """Return a default value as JSON data."""
    return json.loads(json.dumps(value, default=str))


# --- Command line and settings


def commands():
    """Return the options and arguments of every command, by its full name."""
    groups = {
        value
        for module in discovery.modules()
        for value in vars(module).values()
        if isinstance(value, click.Group) and "serve" in value.list_commands(click.Context(value))
    }
    (root,) = groups
    return dict(_commands(root, "objstore-node", None))


def _commands(command, name, parent):
    context = click.Context(command, parent, **command.context_settings)
    command._help_option = (
        None  # click caches it, also from a test that called the command without its parent
    )
    parameters, position = {}, 0
    for parameter in command.get_params(context):
        info = parameter.to_info_dict()
        keys = ("required", "nargs", "multiple", "default", "envvar", "is_flag")
        row = {key: plain(info.get(key)) for key in keys}
        row["choices"] = dict.fromkeys(map(str, info["type"].get("choices", ())), True)
        if isinstance(parameter, click.Argument):
            position += 1
            parameters[f"argument {position}"] = row
        else:
            parameters |= dict.fromkeys((*parameter.opts, *parameter.secondary_opts), row)
    yield name, parameters
    if isinstance(command, click.Group):
        for word in command.list_commands(context):
            yield from _commands(command.get_command(context, word), f"{name} {word}", context)


def settings():
    """Return every setting by its TOML key."""
    found = {vars(module).get("setting_rows") for module in discovery.modules()} - {None}
    (setting_rows,) = found
    rows = {
        row.name: {
            "flag": row.flag,
            "env": row.env,
            "kind": row.kind.value,
            "default": plain(row.default),
            "choices": dict.fromkeys(row.choices, True),
            "takes_file": row.takes_file,
        }
        for row in setting_rows()
    }
    user_keys = dataclasses.fields(discovery.class_named("UserSettings"))
    return rows | {f"users.{field.name}": {} for field in user_keys}


@cache
def environment_variables():
    """Return the `OBJSTORE_*` variables that the source names literally."""
    return {
        node.value: True
        for module in discovery.modules()
        for node in ast.walk(discovery.syntax_tree(module))
        if isinstance(node, ast.Constant) and re.fullmatch(r"OBJSTORE_[A-Z_]+", str(node.value))
    }


# --- Logs


@cache
def log_events(methods=LOG_METHODS):
    """Return the string literals that are the first argument of these methods, or of any call if `methods` is None."""
    return {
        part.value: True
        for module in discovery.modules()
        for node in ast.walk(discovery.syntax_tree(module))
        if isinstance(node, ast.Call) and node.args
        if methods is None or getattr(node.func, "attr", "") in methods
        for part in _branches(node.args[0])
        if isinstance(part, ast.Constant) and re.fullmatch(r"[a-z][a-z0-9_]+", str(part.value))
    }


def _branches(node):
    return (node.body, node.orelse) if isinstance(node, ast.IfExp) else (node,)


# --- objstore.testing


def testing_api():
    """Return the exports of `objstore.testing` and its top-level modules, with their signatures."""
    found = pkgutil.iter_modules(objstore.testing.__path__, "objstore.testing.")
    names = ["objstore.testing", *(one.name for one in found if not one.ispkg)]
    return {
        f"{module.__name__}:{name}": describe(getattr(module, name))
        for module in map(importlib.import_module, names)
        for name in getattr(module, "__all__", ())
    }


def describe(value):
    """Return the scope of a fixture, the signature of a function, or the public members of a class."""
    if marker := getattr(value, "_fixture_function_marker", None):
        return {"fixture": value.name, "scope": marker.scope}
    if not inspect.isclass(value):
        return {"call": _signature(value)} if inspect.isroutine(value) else {}
    own = [base for base in value.__mro__ if base.__module__.startswith("objstore.")]
    names = {name for base in own for name in vars(base)}
    members = {
        name: describe(getattr(value, name))
        for name in sorted(names)
        if not name.startswith("_") or name in {"__enter__", "__exit__"}
    }
    is_constructed = names & {"__init__", "__new__"} and not getattr(value, "_is_protocol", False)
    return {"members": members} | ({"call": _signature(value)} if is_constructed else {})


def _signature(function):
    return {
        one.name: {
            "position": "keyword" if one.kind is one.KEYWORD_ONLY else position,
            "required": one.default is one.empty and not one.kind.name.startswith("VAR_"),
            "default": None if one.default is one.empty else repr(one.default),
        }
        for position, one in enumerate(inspect.signature(function).parameters.values())
    }


# --- Running servers


@contextmanager
def deployment(name, folder, code):
    """Start one of `DEPLOYMENTS`, and give it enough traffic to populate its metrics and views."""
    arguments, options = DEPLOYMENTS[name]
    with MixedCluster(folder, **arguments) as cluster:
        cluster.start_all(code, options)
        s3 = cluster.client(0, attempts=5)
        s3.create_bucket(Bucket="box")
        s3.put_object(Bucket="box", Key="large", Body=b"x" * 300_000, ContentType="image/png")
        s3.get_object(Bucket="box", Key="large")["Body"].read()
        cluster.admin(0, "shares", "POST", {"bucket": "box", "key": "large"})
        wait_until(lambda: metrics(cluster)["objstore_drive_up"]["labels"], "drive metrics")
        yield cluster


def metrics(cluster):
    """Return the type and label names of every metric of node 0."""
    text = http_get(f"{cluster.url(0)}/_/metrics").decode()
    return {
        family.name: {
            "type": family.type,
            "labels": dict.fromkeys(sorted({n for s in family.samples for n in s.labels}), True),
        }
        for family in text_string_to_metric_families(text)
    }


def json_keys(value):
    """Return the nested keys of a JSON document. The items of a list are merged."""
    if isinstance(value, dict):
        return {
            key: json_keys(item) for key, item in value.items() if re.fullmatch(r"[a-z_0-9]+", key)
        }
    merged = {}
    for item in value if isinstance(value, list) else ():
        merged |= json_keys(item)
    return merged


def routes(cluster):
    """Return the status, media type and JSON keys of the health, metrics, admin and console routes of node 0."""
    found = {}

    def request(base, method, path, headers=(), body=None, label=""):
        with closing(http.client.HTTPConnection(urlsplit(base).netloc, timeout=120)) as connection:
            connection.request(method, path, body, dict(headers))
            response = connection.getresponse()
            content = response.read()
        media_type = response.getheader("Content-Type", "").partition(";")[0]
        keys = json_keys(json.loads(content)) if content and media_type.endswith("/json") else {}
        keys.pop("notices", None)  # Depends on the machine.
        port = "s3" if base == cluster.url(0) else "console"
        row = {"status": response.status, "type": media_type, "keys": keys}
        found[f"{port} {method} {label or path}"] = row
        return response, content

    for path in ("health/live", "health/ready", "health/cluster", "metrics", "unknown"):
        for method in ("GET", "HEAD"):
            request(cluster.url(0), method, f"/_/{path}")
    request(cluster.url(0), "GET", "/_/api/v1/buckets", label="/_/api/v1/buckets (unsigned)")
    reads = (*ADMIN_READS, *(["nodes"] if len(cluster.nodes) > 1 else []))
    for path in reads:
        found[f"s3 GET /_/api/v1/{path}"] = {"keys": json_keys(cluster.admin(0, path))}
    _use_console(lambda *words, **more: request(cluster.console_url(0), *words, **more))
    return found


def _use_console(request):
    page = request("GET", "/")[1].decode()
    script = re.search(r"assets/[^\"]+\.js", page)[0]
    request("GET", f"/{script}", label="/assets/*.js")
    request("GET", "/unknown")
    headers = {"X-Objstore-Console": "1", "Content-Type": "application/json"}
    request("GET", "/session", headers, label="/session (signed out)")
    request("GET", "/api/v1/buckets", headers, label="/api/v1/buckets (signed out)")
    for step in ("start", "callback"):
        request("GET", f"/session/openid/{step}")
    keys = json.dumps({"access_key": ROOT_KEYS[0], "secret_key": ROOT_KEYS[1]})
    response, content = request("POST", "/session", headers, keys)
    headers["Cookie"] = response.getheader("Set-Cookie").partition(";")[0]
    for path in ("/session", "/api/v1/buckets", "/s3/", "/s3/box/large", "/view/box/large"):
        request("GET", path, headers)
    request("PUT", "/s3/box/small", headers, b"small")
    request("DELETE", "/s3/box/small", headers)
    form = urlencode({"token": json.loads(content)["token"], "bucket": "box", "key": "large"})
    request("POST", "/zip", headers | {"Content-Type": "application/x-www-form-urlencoded"}, form)
    request("DELETE", "/session", headers)


def write(directory):
    """Write the sample."""
    sections = {
        "commands": commands(),
        "settings": settings(),
        "environment_variables": environment_variables(),
        "log_events": log_events(),
        "testing_api": testing_api(),
    }
    for name in DEPLOYMENTS:
        with (
            tempfile.TemporaryDirectory() as folder,
            deployment(name, Path(folder), Path(objstore.__file__).parents[1]) as cluster,
        ):
            sections[f"routes of {name}"] = routes(cluster)
            sections[f"metrics of {name}"] = metrics(cluster)
    dump_sample(directory / "surface.json", sections)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
