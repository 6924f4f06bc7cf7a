"""Trino creates, changes and maintains tables that PyIceberg and DuckDB also use. It has only vended credentials."""

from __future__ import annotations

import re

import pyarrow
import pytest

from tests.clients.test_iceberg import GUIDE, create, duckdb, rows, settings
from tests.kit.machines.trino_process import QueryError, running_trino
from tests.needs import require

pytestmark = [pytest.mark.system, pytest.mark.extended]

NO_MINIMUM_AGE = {
    "iceberg.expire-snapshots.min-retention": "0s",
    "iceberg.remove-orphan-files.min-retention": "0s",
}


@pytest.fixture
def server(s3_server):
    return s3_server


@pytest.fixture(scope="module")
def trino_server(tmp_path_factory):
    require("trino")
    with running_trino(tmp_path_factory.mktemp("trino")) as running:
        yield running


@pytest.fixture
def properties(server, iceberg_catalog):
    lines = settings(server, iceberg_catalog, "trino").splitlines()
    return dict(line.split("=", 1) for line in lines)


@pytest.fixture
def trino(trino_server, properties):
    """Trino with the catalog `lake` and its schema `shop`."""
    trino_server.run("DROP CATALOG IF EXISTS lake; DROP CATALOG IF EXISTS other")
    trino_server.add_catalog("lake", properties | NO_MINIMUM_AGE)
    trino_server.run("CREATE SCHEMA shop")
    return trino_server


def printed(text):
    (block,) = (block for _, block in GUIDE if text in block)
    return block


def files(s3, catalog):
    listed = s3.list_objects_v2(Bucket=catalog.name, Prefix="shop/")
    return {one["Key"] for one in listed.get("Contents", [])}


def test_three_clients_change_each_others_tables(trino, iceberg_catalog, shell):
    catalog = iceberg_catalog
    catalog.create_namespace("db")
    create(catalog, "db.py", 1, 2, 3)
    duckdb(shell, catalog, "CREATE TABLE duck AS FROM py; SELECT count(*) FROM duck", [[3]])
    trino.run("""
        CREATE TABLE db."r&d's (old) बिक्री!" WITH (partitioning = ARRAY['s']) AS SELECT n * 2 AS n, 'a b/c' AS s FROM db.duck;
        ALTER TABLE db."r&d's (old) बिक्री!" RENAME TO db.trino;
        ALTER TABLE db.py ADD COLUMN s varchar;
        MERGE INTO db.py USING db.trino t ON py.n = t.n
            WHEN MATCHED THEN UPDATE SET s = 'both' WHEN NOT MATCHED THEN INSERT VALUES (t.n, 'new');
        DELETE FROM db.py WHERE n IN (1, 6);
        UPDATE db.duck SET n = 30 WHERE n = 3
    """)
    merged = [[2, "both"], [3, None], [4, "new"]]
    assert rows(catalog, "db.py") == merged
    assert rows(catalog, "db.duck") == [[1], [2], [30]]
    catalog.load_table("db.trino").delete("n = 2")
    script = "INSERT INTO trino SELECT max(n) + 2, 'duck' FROM trino; FROM py ORDER BY n"
    duckdb(shell, catalog, script, merged)
    expected = [[4, "a b/c"], [6, "a b/c"], [8, "duck"]]
    assert trino.run("SELECT * FROM db.trino ORDER BY n") == expected


def test_a_table_from_creation_to_drop(trino, iceberg_catalog, s3):
    catalog, location = iceberg_catalog, f"s3://{iceberg_catalog.name}/shop/chosen"
    for _ in range(2):
        trino.run(f"""
            CREATE TABLE t (n integer, r row(a integer)) WITH (location = '{location}', format_version = 1);
            INSERT INTO t VALUES (1, row(2));
            ALTER TABLE t SET PROPERTIES format_version = 2, partitioning = ARRAY['bucket(n, 2)'], sorted_by = ARRAY['n'];
            ALTER TABLE t ALTER COLUMN r.a SET DATA TYPE bigint;
            ALTER TABLE t RENAME COLUMN r TO q;
            COMMENT ON TABLE t IS 'first';
            COMMENT ON COLUMN t.n IS 'second'
        """)
        table = catalog.load_table("shop.t")
        assert (table.properties["comment"], table.schema().fields[0].doc) == ("first", "second")
        assert rows(catalog, "shop.t") == [[1, {"a": 2}]]
        trino.run("CREATE OR REPLACE TABLE t AS SELECT 'x' AS n; ALTER TABLE t RENAME TO u")
        assert rows(catalog, "shop.u") == [["x"]]
        earlier = f"SELECT n FROM u FOR VERSION AS OF {table.current_snapshot().snapshot_id}"
        assert trino.run(earlier) == [[1]]
        assert trino.run("DROP TABLE u; SHOW TABLES") == []
        assert files(s3, catalog) == set()


@pytest.mark.parametrize("version", [2, 3])
def test_maintenance(trino, iceberg_catalog, s3, version):
    catalog = iceberg_catalog
    trino.run(f"""
        CREATE TABLE orders WITH (format_version = {version}) AS SELECT * FROM (VALUES 1, 2) AS v (n);
        INSERT INTO orders VALUES 3;
        DELETE FROM orders WHERE n = 1
    """)
    table = catalog.load_table("shop.orders")
    orphan = table.location().removeprefix(f"s3://{catalog.name}/") + "/data/orphan.parquet"
    s3.put_object(Bucket=catalog.name, Key=orphan, Body=b"")
    trino.run(f"""
        DELETE FROM orders;
        ALTER TABLE orders EXECUTE rollback_to_snapshot({table.current_snapshot().snapshot_id})
    """)
    before, statements = files(s3, catalog), printed("EXECUTE optimize_manifests")
    trino.run(statements)
    assert before < files(s3, catalog)
    trino.run(statements.replace("'7d'", "'0s'"))
    table = catalog.load_table("shop.orders")
    (snapshot,) = table.snapshots()
    assert [one.snapshot_id for one in table.metadata.statistics] == [snapshot.snapshot_id]
    (data,) = (key for key in files(s3, catalog) if "/data/" in key)
    assert trino.run('SELECT file_path FROM "orders$files"') == [[f"s3://{catalog.name}/{data}"]]
    assert (
        rows(catalog, "shop.orders") == trino.run("SELECT n FROM orders ORDER BY n") == [[2], [3]]
    )


def test_format_3_with_defaults_variants_and_deletion_vectors(trino, iceberg_catalog, shell):
    trino.run("""
        CREATE SCHEMA db;
        CREATE TABLE db.t (n bigint, s varchar DEFAULT 'none', v variant) WITH (format_version = 3);
        INSERT INTO db.t (n, v) VALUES (1, CAST(10 AS variant)), (2, CAST(20 AS variant));
        DELETE FROM db.t WHERE n = 1
    """)
    # Trino and DuckDB cannot read each other's variants, because their Parquet layouts differ.
    assert trino.run("SELECT CAST(v AS integer) FROM db.t") == [[20]]
    script = "INSERT INTO t (n) VALUES (3); SELECT n, s FROM t ORDER BY n"
    duckdb(shell, iceberg_catalog, script, [[2, "none"], [3, "none"]])
    assert trino.run("SELECT n, s FROM db.t ORDER BY n") == [[2, "none"], [3, "none"]]
    assert trino.run('SELECT count(DISTINCT "$row_id") FROM db.t') == [[2]]


def test_views(trino, iceberg_catalog):
    create(iceberg_catalog, "shop.t", 1, 2)
    assert trino.run("CREATE VIEW v AS SELECT sum(n) AS n FROM t; SELECT n FROM v") == [[3]]
    trino.run("""
        CREATE OR REPLACE VIEW v AS SELECT max(n) AS m FROM t;
        COMMENT ON VIEW v IS 'largest';
        COMMENT ON COLUMN v.m IS 'maximum';
        ALTER VIEW v RENAME TO w
    """)
    assert trino.run("SELECT m FROM w") == [[2]]
    assert trino.run("DESCRIBE w") == [["m", "bigint", "", "maximum"]]
    assert iceberg_catalog.list_views("shop") == [("shop", "w")]
    assert trino.run("SHOW TABLES") == [["t"], ["w"]]
    assert trino.run("DROP VIEW w; SHOW TABLES") == [["t"]]


def test_nested_schemas_and_unusual_names(trino, iceberg_catalog, s3):
    for name in ("r&d's (old) data!", "बिक्री.x", "a/b"):
        trino.run(f"""
            CREATE SCHEMA "shop.e u";
            CREATE TABLE "shop.e u"."{name}" AS SELECT 1 AS n;
            CREATE VIEW "shop.e u"."{name} v" AS SELECT n FROM "shop.e u"."{name}"
        """)
        table = iceberg_catalog.load_table(("shop", "e u", name))
        table.append(pyarrow.table({"n": [2]}, table.schema().as_arrow()))
        assert trino.run(f'SELECT sum(n) FROM "shop.e u"."{name} v"') == [[3]]
        assert trino.run("SHOW SCHEMAS LIKE 'shop%'") == [["shop"], ["shop.e u"]]
        trino.run('DROP SCHEMA "shop.e u" CASCADE')
    assert files(s3, iceberg_catalog) == set()
    trino.run("DROP SCHEMA shop")
    assert iceberg_catalog.list_namespaces() == []


def test_registering_needs_a_catalog_with_its_own_keys(trino, properties, iceberg_catalog, server):
    create(iceberg_catalog, "shop.t", 1)
    location = iceberg_catalog.load_table("shop.t").location()
    assert trino.run("CALL system.unregister_table('shop', 't'); SHOW TABLES") == []
    own_keys = {
        "iceberg.register-table-procedure.enabled": "true",
        "iceberg.rest-catalog.vended-credentials-enabled": "false",
        "s3.aws-access-key": server.access_key,
        "s3.aws-secret-key": server.secret_key,
    }
    trino.add_catalog("other", properties | own_keys)
    trino.run(
        f"CALL other.system.register_table('shop', 'u', '{location}'); INSERT INTO u VALUES 2"
    )
    assert rows(iceberg_catalog, "shop.u") == [[1], [2]]


def test_a_user_with_one_namespace(trino, properties, iceberg_catalog, server):
    iam, name = server.client("iam"), iceberg_catalog.name
    policy = re.sub(r":::lake\b", f":::{name}", printed("s3:prefix"))
    iam.create_user(UserName=name)
    iam.put_user_policy(UserName=name, PolicyName="shop", PolicyDocument=policy)
    credential = "{AccessKeyId}:{SecretAccessKey}".format(
        **iam.create_access_key(UserName=name)["AccessKey"]
    )
    trino.add_catalog("other", properties | {"iceberg.rest-catalog.oauth2.credential": credential})
    trino.run("""
        CREATE SCHEMA staff;
        CREATE TABLE staff.pay AS SELECT 1 AS n;
        CREATE TABLE other.shop.t AS SELECT 2 AS n;
        CREATE VIEW other.shop.v AS SELECT n FROM other.shop.t
    """)
    assert trino.run("SELECT n FROM other.shop.v") == [[2]]
    assert trino.run("SHOW SCHEMAS FROM other LIKE 's%' ") == [["shop"], ["system"]]
    for statement in (
        "SELECT * FROM other.staff.pay",
        "DROP TABLE other.staff.pay",
        f"CREATE TABLE other.shop.u WITH (location = 's3://{name}/staff/u') AS SELECT 1 AS n",
    ):
        with pytest.raises(QueryError, match="Forbidden"):
            trino.run(statement)
    assert trino.run("DROP VIEW other.shop.v; DROP TABLE other.shop.t; SHOW TABLES") == []
