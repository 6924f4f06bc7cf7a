"""The Iceberg REST catalog, which serves the tables of buckets that are warehouses."""
