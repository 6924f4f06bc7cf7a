"""The settings with which query engines use a warehouse, as the command line and the console show them."""

from __future__ import annotations

from typing import Final

__all__ = ["client_settings"]

SPARK_PACKAGES: Final = (
    "org.apache.iceberg:iceberg-spark-runtime-4.1_2.13:1.11.0",
    "org.apache.iceberg:iceberg-aws-bundle:1.11.0",
)


def client_settings(uri: str, bucket: str, region: str = "us-east-1") -> dict[str, str]:
    """Return a text for each client, with the placeholders ACCESS_KEY and SECRET_KEY."""
    name = "".join(c if c.isalnum() else "_" for c in bucket)
    name = name if name[0].isalpha() else f"w_{name}"
    tokens = f"{uri}/v1/oauth/tokens"
    properties = {
        "type": "rest",
        "uri": uri,
        "warehouse": bucket,
        "credential": "ACCESS_KEY:SECRET_KEY",
        "oauth2-server-uri": tokens,
    }
    catalog = f"spark.sql.catalog.{name}"
    spark = {
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
        catalog: "org.apache.iceberg.spark.SparkCatalog",
        **{f"{catalog}.{key}": value for key, value in properties.items()},
    }
    endpoint = uri.rpartition("/")[0]
    trino = {
        "connector.name": "iceberg",
        "iceberg.catalog.type": "rest",
        "iceberg.rest-catalog.uri": uri,
        "iceberg.rest-catalog.warehouse": bucket,
        "iceberg.rest-catalog.security": "OAUTH2",
        "iceberg.rest-catalog.oauth2.credential": properties["credential"],
        "iceberg.rest-catalog.oauth2.server-uri": tokens,
        "iceberg.rest-catalog.vended-credentials-enabled": "true",
        "iceberg.rest-catalog.nested-namespace-enabled": "true",
        "fs.s3.enabled": "true",
        "s3.endpoint": endpoint,
        "s3.region": region,
        "s3.path-style-access": "true",
        # PyIceberg cannot read position delete files in Trino's default encoding.
        "parquet.writer.delta-length-byte-array-encoding-enabled": "false",
    }
    return {
        "pyiceberg": f"catalog:\n  {name}:\n"
        + "\n".join(f'    {key}: "{value}"' for key, value in properties.items()),
        "duckdb": f"CREATE SECRET IF NOT EXISTS \"{name}\" (TYPE iceberg, CLIENT_ID 'ACCESS_KEY', CLIENT_SECRET 'SECRET_KEY',\n"
        f"    OAUTH2_SERVER_URI '{tokens}');\n"
        f"ATTACH IF NOT EXISTS '{bucket}' AS \"{name}\" (TYPE iceberg, ENDPOINT '{uri}', SECRET '{name}');",
        "spark": f"spark-sql --packages {','.join(SPARK_PACKAGES)}"
        + "".join(f" \\\n    --conf {key}={value}" for key, value in spark.items()),
        "clickhouse": "SET allow_experimental_database_iceberg = 1, allow_insert_into_iceberg = 1;\n"
        f"CREATE DATABASE IF NOT EXISTS {name} ENGINE = DataLakeCatalog('{uri}')\n"
        f"    SETTINGS catalog_type = 'rest', warehouse = '{bucket}', catalog_credential = 'ACCESS_KEY:SECRET_KEY';",
        "trino": "\n".join(f"{key}={value}" for key, value in trino.items()),
    }
