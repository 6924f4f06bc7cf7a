"""The catalog: the metadata of all object versions, multipart uploads and parts. It is a log-driven state machine in SQLite.

`Catalog` is the interface. `SqlCatalog` implements it on SQLite files (`CatalogStore`). DESIGN.md explains the design.
"""
