"""The data model (layer 0): records, IDs, errors, limits and checksums. Pure; imports no other objstore package."""

__all__: list[str] = []
