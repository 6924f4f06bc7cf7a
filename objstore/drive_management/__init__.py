"""The management of a node's drives: discovery, the startup plan, health monitoring and replacement.

This package sees all directories of a node, and decides which of them are in service. `objstore.storage` sees one drive at a
time, and reads and writes its files.
"""
