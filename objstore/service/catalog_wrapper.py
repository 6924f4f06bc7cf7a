"""The base class of the layers that add a step to a `Catalog`'s writes."""

from __future__ import annotations

from typing import Any

from objstore.metadata.catalog import Catalog

__all__ = ["CatalogWrapper"]


class CatalogWrapper:
    """Forwards every method that a subclass does not define."""

    _catalog: Catalog

    def __getattr__(self, name: str) -> Any:
        """The method is cached, so that later calls cost nothing extra."""
        method = getattr(self._catalog, name)
        setattr(self, name, method)
        return method
