"""The data model (layer 0): records, IDs, errors, limits and checksums. Pure; imports no other objstore package."""

import msgspec

__all__: list[str] = []

# Parsers throughout the product catch `ValueError`, which includes the errors of msgspec only since its version 0.21.
if ValueError not in msgspec.DecodeError.__mro__:
    msgspec.DecodeError.__bases__ += (ValueError,)
