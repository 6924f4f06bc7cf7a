"""Assembles the source of the store's sizes, for the admin API and for `cluster status` on the peer port."""

from __future__ import annotations

from objstore.admin.store.capacity import CapacityReader
from objstore.admin.store.overview import StoreView
from objstore.server.backends.interface import Backend
from objstore.server.request_path import RequestPath

__all__ = ["capacity_reader"]


def capacity_reader(backend: Backend, path: RequestPath) -> CapacityReader:
    store = StoreView(
        directories=backend.directories,
        inventory=backend.inventory,
        drives=backend.drives,
        rings=backend.rings,
        is_reduced=backend.settings.s3.is_reduced,
        readiness=path.readiness,
        control=backend.control,
    )
    retention_s = backend.settings.storage.trash_retention_s
    return CapacityReader(
        store, path.gateway.registry, backend.catalog, backend.space_meter, retention_s
    )
