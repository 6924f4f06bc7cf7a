"""The S3 protocol as pure functions over bytes and values. DESIGN.md describes the path of a request.

Nothing is re-exported here: the modules are the public interface, and importing a text helper must not load the operations table.
"""
