"""PyIceberg, DuckDB and Spark share the tables of a warehouse, with the settings that the command and the guide print."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
import textwrap
import tomllib
from contextlib import closing
from pathlib import Path

import pyarrow
import pytest
import yaml
from click.testing import CliRunner
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.types import StringType

from objstore.cli.main import cli
from objstore.iceberg.client_settings import client_settings
from objstore.testing import S3Server
from objstore.testing.ports import free_port
from objstore.testing.warehouses import catalog_properties, open_catalog
from tests.kit import manual
from tests.kit.machines.fork_server import command_proxy
from tests.kit.waiting import wait_until
from tests.needs import CLIENTS_BIN, CLIENTS_CACHE, require

ROOT = Path(__file__).resolve().parents[2]
TEXT = (ROOT / "docs/iceberg.md").read_text()
GUIDE = [
    (language, textwrap.dedent(text))
    for language, text in re.findall(r"```(\w+)\n(.*?)```", TEXT, re.DOTALL)
]
NO_S3_SETTINGS = dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "unused")
"""A client can then reach the files only with vended credentials."""


@pytest.fixture
def server(s3_server):
    return s3_server


def settings(server, catalog, client):
    text = client_settings(f"{server.endpoint_url}/_iceberg", catalog.name)[client]
    return text.replace("ACCESS_KEY", server.access_key).replace("SECRET_KEY", server.secret_key)


def rows(catalog, name):
    table = catalog.load_table(name).scan().to_arrow().sort_by("n")
    return [list(row.values()) for row in table.to_pylist()]


def create(catalog, name, *numbers):
    data = pyarrow.table({"n": list(numbers)})
    catalog.create_table(name, data.schema).append(data)


def evolve_and_append(catalog, name, column, row):
    table = catalog.load_table(name)
    with table.update_schema() as update:
        update.add_column(column, StringType())
    table.append(pyarrow.Table.from_pylist([row], table.schema().as_arrow()))


def repeat_the_guide(run, create, file):
    """Repeat `warehouse add`, also with a redirect, and roll back twice a table that was purged."""
    saved = file.read_text()
    run("set -e; " + "\n".join(re.findall("^    (objstore-node warehouse .*)", TEXT, re.MULTILINE)))
    for command in (create, create.replace("--output", ">")):
        file.chmod(0o644)
        run(command)
        assert (file.read_text(), file.stat().st_mode & 0o777) == (saved, 0o600)
    run(re.search("objstore-node snapshot add [^`]*", TEXT)[0])
    properties = yaml.safe_load(saved)["catalog"]["lake"]
    with closing((catalog := RestCatalog("lake", **properties))._session):
        catalog.purge_table("shop.orders")
    section = manual.sections("iceberg.md")["Roll one table back"]
    (dry_run,), (rollback,) = map(manual.steps, manual.blocks(section, "console"))
    for step in (dry_run, rollback):
        printed = run(step.command)
        step.verify(printed)
        assert "Before: dropped" in printed
    assert "Nothing was changed" in run(rollback.command)


def test_the_guide_runs_as_printed(tmp_path):
    (serve,), (warehouse,) = (text.splitlines() for _, text in GUIDE[:2])
    program, output = GUIDE[2][1], GUIDE[3][1]
    assert 3 + len(program.splitlines()) <= 10
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"][
        "optional-dependencies"
    ]
    assert set(re.search(r"#extras\) `(\w+)` and `(\w+)`", TEXT).groups()) <= set(extras)
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
        "HOME": str(tmp_path),
        "AWS_EC2_METADATA_DISABLED": "true",
        "OBJSTORE_ADDRESS": f"127.0.0.1:{free_port()}",
        "OBJSTORE_CONSOLE_ADDRESS": f"127.0.0.1:{free_port()}",
        "OBJSTORE_WORKERS": "1",
    }
    how = {"cwd": tmp_path, "env": environment, "text": True}

    forked = how | {
        "env": environment | {"PATH": f"{command_proxy().parent}:{environment['PATH']}"}
    }

    def run(command):
        done = subprocess.run(command, shell=True, capture_output=True, check=False, **forked)
        assert done.returncode == 0, done.stderr
        return done.stdout

    log = tmp_path / "log"
    with (
        log.open("w") as file,
        subprocess.Popen(shlex.split(serve), stdout=file, stderr=file, **how) as process,
    ):
        try:
            wait_until(lambda: "is ready" in log.read_text(), "the server")
            maps = Path(f"/proc/{process.pid}/maps")
            run(warehouse)
            query = f"python -W error::DeprecationWarning:pyiceberg -c {shlex.quote(program)}"
            assert run(query) == output
            repeat_the_guide(run, warehouse, tmp_path / ".pyiceberg.yaml")
            assert run(query) == output
            assert not re.search("pydantic|_sqlite3|libsqlite|libarrow", maps.read_text())
        finally:
            process.terminate()
    shown = client_settings("http://127.0.0.1:9000/_iceberg", "lake")
    assert GUIDE[4][1].startswith(shown["duckdb"])
    assert GUIDE[5][1] == shown["spark"] + "\n"


def test_the_guides_test(iceberg_catalog):
    scope = {}
    exec(GUIDE[6][1], scope)
    scope["test_orders"](iceberg_catalog)


def test_the_test_kit_rolls_a_warehouse_back():
    with S3Server(buckets="lake", syncs=False) as server, open_catalog(server, "lake") as catalog:
        catalog.create_namespace("db")
        create(catalog, "db.t", 1)
        server.snapshot()
        for _ in range(2):
            evolve_and_append(catalog, "db.t", "s", {"n": 2, "s": "x"})
            catalog.purge_table("db.t")
            server.rollback()
            assert rows(catalog, "db.t") == [[1]]


def test_pyiceberg_with_a_staged_table_and_a_signature(iceberg_catalog, server):
    iceberg_catalog.create_namespace("a b")
    assert iceberg_catalog.list_namespaces("a b") == []
    data = pyarrow.table({"n": [1]})
    with iceberg_catalog.create_table_transaction("a b.t", data.schema) as transaction:
        transaction.append(data)
    signed = RestCatalog(
        "signed",
        uri=catalog_properties(server, iceberg_catalog.name)["uri"],
        warehouse=iceberg_catalog.name,
        **{
            "rest.sigv4-enabled": "true",
            "rest.signing-name": "s3tables",
            "rest.signing-region": server.region,
            "client.access-key-id": server.access_key,
            "client.secret-access-key": server.secret_key,
        },
    )
    with closing(signed._session):
        evolve_and_append(signed, "a b.t", "s", {"n": 2, "s": "x"})
        assert rows(iceberg_catalog, "a b.t") == [[1, None], [2, "x"]]
        signed.purge_table("a b.t")
    with pytest.raises(NoSuchTableError):
        iceberg_catalog.load_table("a b.t")


def duckdb(shell, catalog, script, expected):
    attach = settings(shell.server, catalog, "duckdb")
    script = f"{attach} USE {catalog.name.replace('-', '_')}.db; {script}"
    python = str(CLIENTS_BIN / "python")
    shell.run_program(
        "duckdb_iceberg", script, json.dumps(expected), python=python, **NO_S3_SETTINGS
    )


def test_duckdb_and_pyiceberg_change_each_others_tables(iceberg_catalog, shell):
    iceberg_catalog.create_namespace("db")
    create(iceberg_catalog, "db.py", 1, 2)
    script = """
        ALTER TABLE py ADD COLUMN s VARCHAR; INSERT INTO py VALUES (3, 'duck'); DELETE FROM py WHERE n = 1;
        CREATE TABLE duck AS SELECT n * 10 AS n FROM py; SELECT * FROM py ORDER BY n
    """
    duckdb(shell, iceberg_catalog, script, [[2, None], [3, "duck"]])
    assert rows(iceberg_catalog, "db.py") == [[2, None], [3, "duck"]]
    evolve_and_append(iceberg_catalog, "db.duck", "s", {"n": 40, "s": "py"})
    expected = [[20, None], [30, None], [40, "py"]]
    assert rows(iceberg_catalog, "db.duck") == expected
    duckdb(shell, iceberg_catalog, "DROP TABLE py; SELECT * FROM duck ORDER BY n", expected)
    assert iceberg_catalog.list_tables("db") == [("db", "duck")]


def test_a_rollback_follows_duckdbs_manifests_to_a_delete_file(iceberg_catalog, shell):
    catalog, server = iceberg_catalog, shell.server
    catalog.create_namespace("db")
    script = "CREATE TABLE t AS FROM range(1, 3) r(n); DELETE FROM t WHERE n = 1; FROM t"
    duckdb(shell, catalog, script, [[2]])
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }

    def run(line):
        return CliRunner().invoke(
            cli, f"{line} --url {server.endpoint_url}", env=keys, standalone_mode=False
        )

    (task,) = catalog.load_table("db.t").scan().plan_files()
    (uri,) = (one.file_path for one in task.delete_files)
    run(f"snapshot add {catalog.name} good")
    server.client().delete_object(Bucket=catalog.name, Key=uri.split("/", 3)[3])
    run(f"snapshot add {catalog.name} bad")
    assert uri in run(f"warehouse rollback {catalog.name} db.t --snapshot bad").stderr
    assert run(f"warehouse rollback {catalog.name} db.t --snapshot good").return_value == 0
    assert rows(catalog, "db.t") == [[2]]


def test_duckdb_writes_under_object_lock_and_with_its_own_keys(iceberg_catalog, shell):
    server, name = shell.server, iceberg_catalog.name
    s3, rule = server.client(), {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    lock = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    s3.put_object_lock_configuration(Bucket=name, ObjectLockConfiguration=lock)
    iceberg_catalog.create_namespace("db")
    own = re.search(r"    CREATE SECRET IF NOT EXISTS files.*\n.*", TEXT)[0]
    own = own.replace("ACCESS_KEY", server.access_key).replace("SECRET_KEY", server.secret_key)
    own = own.replace(":9000", f":{server.port}").replace("REPLACE 'lake'", f"REPLACE '{name}'")
    own = own.replace("SECRET 'lake'", f"SECRET '{name.replace('-', '_')}'")
    again = settings(server, iceberg_catalog, "duckdb")
    script = f"CREATE TABLE t AS SELECT 1 AS n; {again} {own} INSERT INTO lake.db.t VALUES (2); SELECT count(*) FROM t"
    duckdb(shell, iceberg_catalog, script, [[2]])


def spark_environment():
    """Spark 4.1 runs only on Java 17 and 21, which are older than the default."""
    homes = [
        Path(f"/usr/lib/jvm/java-{release}-openjdk-{cpu}")
        for release in (21, 17)
        for cpu in ("amd64", "arm64")
    ]
    installed = [home for home in homes if (home / "bin/java").exists()]
    assert installed, "Spark 4.1 needs Debian's openjdk-21-jre-headless or openjdk-17-jre-headless"
    return {
        "PATH": f"{ROOT}/.venv-more-clients-spark/bin:{os.environ['PATH']}",
        "JAVA_HOME": str(installed[0]),
        "SPARK_LOCAL_IP": "127.0.0.1",
        "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
    }


@pytest.mark.extended
def test_spark_and_the_others_change_each_others_tables(iceberg_catalog, shell):
    require("more-clients")
    catalog = iceberg_catalog
    catalog.create_namespace("db")
    create(catalog, "db.py", 1)
    duckdb(shell, catalog, "CREATE TABLE duck AS SELECT 1::BIGINT AS n; FROM duck", [[1]])
    script = f"""
        USE {catalog.name.replace("-", "_")}.db;
        ALTER TABLE py ADD COLUMN s STRING; INSERT INTO py VALUES (2, 'spark');
        ALTER TABLE duck ADD COLUMN s STRING; INSERT INTO duck VALUES (2, 'spark');
        CREATE TABLE spark AS SELECT n FROM py;
        CREATE TABLE gone (n BIGINT) PARTITIONED BY (bucket(2, n)); INSERT INTO gone VALUES (1); INSERT INTO gone VALUES (2);
        CALL system.expire_snapshots(table => 'db.gone', older_than => TIMESTAMP '2100-01-01');
        ALTER TABLE gone RENAME TO db.renamed; DROP TABLE renamed PURGE;
        SELECT concat('sum=', sum(n)) FROM (SELECT n FROM py UNION ALL SELECT n FROM duck)
    """
    local = (
        f"spark.jars.ivy={CLIENTS_CACHE}/ivy",
        "spark.ui.enabled=false",
        "spark.driver.host=127.0.0.1",
        "spark.sql.shuffle.partitions=1",
    )
    command = shlex.split(settings(shell.server, catalog, "spark").replace("\\\n", ""))
    command += [word for option in local for word in ("--conf", option)]
    output = shell.run(
        *(*command, "--master", "local[1]", "-e", script),
        **spark_environment(),
        **NO_S3_SETTINGS,
    )
    assert "sum=6" in output
    assert rows(catalog, "db.py") == rows(catalog, "db.duck") == [[1, None], [2, "spark"]]
    evolve_and_append(catalog, "db.spark", "p", {"n": 3, "p": "py"})
    script = "ALTER TABLE spark ADD COLUMN d VARCHAR; INSERT INTO spark VALUES (4, NULL, 'duck'); SELECT count(*) FROM spark"
    duckdb(shell, catalog, script, [[4]])
    assert rows(catalog, "db.spark")[2:] == [[3, "py", None], [4, None, "duck"]]
