"""The control store: a small linearizable key-value store. `store` is its interface.

This package has the implementations on SQLite files, and the wrappers that add caching, retries or remote access to any
implementation. The implementations on etcd are in `objstore.etcd`.
"""
