"""Spark and ClickHouse write and maintain tables that PyIceberg and DuckDB also use, with the statements of the guide."""

from __future__ import annotations

import json
import re
import shlex
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pyarrow
import pytest

from objstore.iceberg.client_settings import client_settings
from objstore.testing import S3Server
from objstore.testing.warehouses import open_catalog
from tests.clients.test_iceberg import spark_environment
from tests.needs import CLIENTS_BIN, CLIENTS_CACHE, ROOT, require

pytestmark = pytest.mark.extended

GUIDE_URL = "http://127.0.0.1:9000"
SETTINGS = client_settings(f"{GUIDE_URL}/_iceberg", "lake")
NO_S3_KEYS = {
    "AWS_ACCESS_KEY_ID": "unused",
    "AWS_SECRET_ACCESS_KEY": "unused",
    "AWS_EC2_METADATA_DISABLED": "true",
}
LOCATION = "shop/orders"
OLD_ORPHAN, NEW_ORPHAN = (f"{LOCATION}/data/{age}.parquet" for age in ("old", "new"))


def guide(word):
    """Return the guide's only SQL block that contains a word."""
    blocks = re.findall(r"```sql\n(.*?)```", (ROOT / "docs/iceberg.md").read_text(), re.DOTALL)
    (block,) = (text for text in blocks if word in text)
    return block


@dataclass
class Engines:
    """Each method starts an engine on the warehouse `lake`. None of them has valid S3 keys in its environment."""

    shell: Any
    catalog: Any
    s3: Any

    def filled(self, text):
        server = self.shell.server
        text = text.replace(GUIDE_URL, server.endpoint_url)
        return text.replace("ACCESS_KEY", server.access_key).replace(
            "SECRET_KEY", server.secret_key
        )

    def spark(self, script):
        command = shlex.split(self.filled(SETTINGS["spark"]).replace("\\\n", ""))
        for option in (
            f"spark.jars.ivy={CLIENTS_CACHE}/ivy",
            "spark.ui.enabled=false",
            "spark.driver.host=127.0.0.1",
            "spark.sql.shuffle.partitions=1",
            "spark.sql.catalog.lake.s3.write.tags.writer=spark",
        ):
            command += ["--conf", option]
        self.shell.run(
            *(*command, "--master", "local[1]", "-e", f"USE lake.shop; {script}"),
            **spark_environment(),
            **NO_S3_KEYS,
        )

    def clickhouse(self, script, expected=()):
        python = ROOT / ".venv-more-clients-clickhouse/bin/python"
        self._run("clickhouse", python, f"{SETTINGS['clickhouse']} {script}", expected)

    def duckdb(self, script, expected):
        script = f"{SETTINGS['duckdb']} USE lake.shop; {script}"
        self._run("duckdb_iceberg", CLIENTS_BIN / "python", script, expected)

    def _run(self, program, python, script, expected):
        arguments = self.filled(script), json.dumps(expected)
        self.shell.run_program(program, *arguments, python=str(python), **NO_S3_KEYS)

    def all_read(self, name, expected):
        rows = self.catalog.load_table(f"shop.{name}").scan().to_arrow().sort_by("n").to_pylist()
        assert [list(row.values()) for row in rows] == expected
        self.duckdb(f"FROM {name} ORDER BY n", expected)
        self.clickhouse(f"SELECT * FROM lake.`shop.{name}` ORDER BY n", expected)

    def keys(self, prefix):
        listed = self.s3.list_objects_v2(Bucket="lake", Prefix=prefix)
        return {one["Key"] for one in listed.get("Contents", ())}


def spark_expects(query, *values):
    """Return a statement that fails unless a query's only column has these values."""
    found = f"(SELECT concat_ws(',', sort_array(collect_list(string(v)))) FROM ({query}) AS q(v))"
    return f"SELECT assert_true({found} = '{','.join(map(str, values))}', {found});"


@pytest.fixture
def server():
    with S3Server(buckets="lake", syncs=False) as running:
        yield running


@pytest.fixture
def engines(server, shell, s3):
    """A warehouse whose table `shop.orders` has rows of PyIceberg, and an old and a new orphan file."""
    require("more-clients")
    server.put_object("lake", OLD_ORPHAN, last_modified=datetime(2020, 1, 1, tzinfo=UTC))
    s3.put_object(Bucket="lake", Key=NEW_ORPHAN)
    with open_catalog(server, "lake") as catalog:
        catalog.create_namespace("shop")
        data = pyarrow.table({"n": [1, 2, 3, 4], "s": ["py"] * 4})
        properties = {"history.expire.max-snapshot-age-ms": "1"}
        location = f"s3://lake/{LOCATION}"
        catalog.create_table("shop.orders", data.schema, location, properties=properties).append(
            data
        )
        yield Engines(shell, catalog, s3)


def assert_maintained(engines):
    table = engines.catalog.load_table("shop.orders")
    (snapshot,) = table.snapshots()
    keys = engines.keys(f"{LOCATION}/")
    assert keys & {OLD_ORPHAN, NEW_ORPHAN} == {NEW_ORPHAN}
    assert [f"s3://lake/{key}" for key in keys if "/snap-" in key] == [snapshot.manifest_list]
    return table


@pytest.mark.parametrize("version", [2, 3])
def test_spark_changes_and_maintains_a_shared_table(engines, version):
    engines.clickhouse("""
        INSERT INTO lake.`shop.orders` VALUES (6, 'click'); DELETE FROM lake.`shop.orders` WHERE n = 4
    """)
    engines.duckdb("INSERT INTO orders VALUES (5, 'duck')", [[1]])
    engines.spark(f"""
        ALTER TABLE orders SET TBLPROPERTIES ('format-version' = '{version}', 'write.delete.mode' = 'merge-on-read',
            'write.merge.mode' = 'merge-on-read');
        MERGE INTO orders USING (SELECT * FROM VALUES (1, 'merged'), (7, 'merged') AS v(n, s)) AS new ON orders.n = new.n
            WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *;
        DELETE FROM orders WHERE n = 2;
        ALTER TABLE orders CREATE TAG before; DECLARE good BIGINT;
        SET VAR good = (SELECT snapshot_id FROM lake.shop.orders.refs WHERE name = 'before');
        INSERT INTO orders VALUES (99, 'mistake');
        CALL system.rollback_to_snapshot('shop.orders', good);
        ALTER TABLE orders ADD COLUMN extra INT; ALTER TABLE orders RENAME COLUMN s TO source;
        ALTER TABLE orders CREATE BRANCH audit;
        INSERT INTO lake.shop.orders.branch_audit VALUES (8, 'branch', 1);
        {spark_expects("SELECT n FROM orders", 1, 3, 5, 6, 7)}
        CALL system.fast_forward('shop.orders', 'main', 'audit');
        ALTER TABLE orders DROP BRANCH audit; ALTER TABLE orders DROP TAG before;
        CALL system.compute_table_stats('shop.orders');
        {guide("rewrite_data_files")}
    """)
    rows = [[1, "merged"], [3, "py"], [5, "duck"], [6, "click"], [7, "merged"]]
    engines.all_read("orders", [*([*row, None] for row in rows), [8, "branch", 1]])
    table = assert_maintained(engines)
    assert (table.format_version, table.metadata.statistics) == (version, [])
    assert table.current_snapshot().summary["total-data-files"] == "1"
    assert not [key for key in engines.keys(LOCATION) if key.endswith(".stats")]


def test_spark_creates_tables_and_views(engines):
    engines.spark(f"""
        CREATE TABLE copy PARTITIONED BY (bucket(2, n)) AS SELECT * FROM orders;
        ALTER TABLE copy REPLACE PARTITION FIELD bucket(2, n) WITH s; INSERT INTO copy VALUES (6, 'a b/c');
        CREATE TABLE replaced AS SELECT 'x' AS s; REPLACE TABLE replaced AS SELECT n FROM orders WHERE n < 3;
        CREATE TABLE gone LOCATION 's3://lake/gone' AS SELECT 1 AS n; DROP TABLE gone PURGE;
        CREATE VIEW small AS SELECT n FROM orders WHERE n < 2; CREATE OR REPLACE VIEW small AS SELECT n FROM orders WHERE n < 3;
        ALTER VIEW small SET TBLPROPERTIES ('owner.team' = 'shop'); ALTER VIEW small RENAME TO shop.few;
        {spark_expects("SELECT n FROM few", 1, 2)}
        CREATE VIEW dropped AS SELECT 1 AS n; DROP VIEW dropped;
        CREATE TABLE events (n BIGINT, v VARIANT) TBLPROPERTIES ('format-version' = '3', 'write.update.mode' = 'merge-on-read');
        INSERT INTO events VALUES (1, parse_json('{{"a": 1}}')), (2, parse_json('{{"a": 2}}'));
        UPDATE events SET v = parse_json('{{"a": 20}}') WHERE n = 2;
        {spark_expects("SELECT concat(_row_id, ':', _last_updated_sequence_number) FROM events", "0:1", "1:2")}
        {spark_expects("SELECT file_format FROM lake.shop.events.delete_files", "PUFFIN")}
    """)
    rows = [[1, "py"], [2, "py"], [3, "py"], [4, "py"], [6, "a b/c"]]
    engines.all_read("copy", rows)
    engines.all_read("replaced", [[1], [2]])
    engines.duckdb("SELECT n, v.a::INT FROM events ORDER BY n", [[1, 1], [2, 20]])
    assert engines.catalog.list_views("shop") == [("shop", "few")]
    assert engines.keys("gone/") == set()
    key = min(key for key in engines.keys("shop/copy/") if key.endswith(".parquet"))
    tags = engines.s3.get_object_tagging(Bucket="lake", Key=key)["TagSet"]
    assert tags == [{"Key": "writer", "Value": "spark"}]


def test_duckdb_writes_variants_and_defaults(engines):
    script = """
        CREATE TABLE events (n BIGINT, v VARIANT, s VARCHAR DEFAULT 'new') WITH ('format-version' = 3);
        INSERT INTO events (n, v) VALUES (1, {'a': 1}::VARIANT), (2, {'a': 2}::VARIANT);
        ALTER TABLE events ADD COLUMN added INT DEFAULT 7; DELETE FROM events WHERE n = 1;
        SELECT n, v.a::INT, s, added FROM events
    """
    engines.duckdb(script, [[2, 2, "new", 7]])


def test_clickhouse_changes_and_maintains_a_shared_table(engines):
    engines.clickhouse("""
        INSERT INTO lake.`shop.orders` VALUES (6, 'click');
        DELETE FROM lake.`shop.orders` WHERE n IN (2, 4);
        ALTER TABLE lake.`shop.orders` UPDATE s = 'updated' WHERE n = 1;
        ALTER TABLE lake.`shop.orders` ADD COLUMN extra Nullable(Int32);
        ALTER TABLE lake.`shop.orders` MODIFY COLUMN extra Nullable(Int64);
        ALTER TABLE lake.`shop.orders` RENAME COLUMN s TO source
    """)
    # DuckDB writes last, because ClickHouse needs `total-files-size` in the parent snapshot's summary.
    engines.duckdb("INSERT INTO orders VALUES (5, 'duck', NULL)", [[1]])
    maintenance = guide("OPTIMIZE TABLE lake.`")
    engines.clickhouse(
        f"SET iceberg_manifest_min_count_to_compact = 1; {maintenance} SELECT 1", [[1]]
    )
    rows = [[1, "updated"], [3, "py"], [5, "duck"], [6, "click"]]
    engines.all_read("orders", [[*row, None] for row in rows])
    table = assert_maintained(engines)
    assert table.current_snapshot().summary.operation.value == "replace"


def test_clickhouse_creates_and_drops_tables(engines):
    settings, _, creation = guide("DataLakeCatalog").rpartition(";\nCREATE TABLE")
    assert f"{settings};" == SETTINGS["clickhouse"]
    creation = f"CREATE TABLE{creation}".rstrip(";\n")
    engines.clickhouse(f"""
        {creation}; {settings}; {creation}; INSERT INTO lake.`shop.visits` VALUES (1);
        {creation.replace("visits", "parts")} PARTITION BY icebergBucket(2, n);
        INSERT INTO lake.`shop.parts` VALUES (1), (2), (3);
        {creation.replace("visits", "gone")}; INSERT INTO lake.`shop.gone` VALUES (1);
        DROP TABLE lake.`shop.gone` SETTINGS iceberg_delete_data_on_drop = 1
    """)
    table = engines.catalog.load_table("shop.visits")
    table.append(pyarrow.table({"n": [2]}, table.schema().as_arrow()))
    engines.duckdb("INSERT INTO visits VALUES (3)", [[1]])
    for name in ("visits", "parts"):
        engines.all_read(name, [[1], [2], [3]])
    assert engines.keys("shop/gone/") == set()
