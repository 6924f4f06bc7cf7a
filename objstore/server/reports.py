"""Assembly of server access logs and inventory, which share the delivery of objects."""

from __future__ import annotations

from objstore.api.access_recorder import AccessRecorder
from objstore.jobs.inventory import InventoryJob, InventorySources
from objstore.server.gateway.build import Gateway
from objstore.service.access_log import AccessLogBuffer
from objstore.service.delivery import Delivery

__all__ = ["attach_access_log", "inventory_job"]


def attach_access_log(gateway: Gateway) -> AccessLogBuffer:
    """Make the pipeline record its requests, and return the buffer that has to deliver them."""
    parts, targets = gateway.parts, gateway.services.access_logs
    flush_s = parts.settings.s3.access_log_flush_s
    buffer = AccessLogBuffer(targets, _delivery(gateway), parts.clock, parts.metrics, flush_s)
    gateway.pipeline.recorder = AccessRecorder(
        buffer,
        targets,
        registry=gateway.registry,
        catalog=gateway.catalog,
        clock=parts.clock,
    )
    return buffer


def inventory_job(gateway: Gateway) -> InventoryJob:
    parts, lifecycle, delivery = gateway.parts, gateway.services.lifecycle, _delivery(gateway)
    return InventoryJob(
        InventorySources(
            parts.control,
            gateway.registry,
            gateway.catalog,
            lifecycle,
            delivery,
            parts.clock,
            gateway.services.bucket_replication.status,
        )
    )


def _delivery(gateway: Gateway) -> Delivery:
    services = gateway.services
    put_object = services.handlers()["put_object"]
    return Delivery(
        gateway.registry, services.deliveries, put_object, gateway.parts.clock, services.hash_pool
    )
