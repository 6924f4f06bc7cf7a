"""The error classes of the product, for tests of the tables that must cover them all."""

from objstore.model.errors import ObjstoreError


def error_leaves() -> list[type[ObjstoreError]]:
    """Return every error class that has no subclass, in order of name."""
    kinds = sorted(ObjstoreError.registry.values(), key=lambda kind: kind.__name__)
    return [kind for kind in kinds if not kind.__subclasses__()]
