"""Gateways that share their stores."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import msgspec

from objstore.cluster.control.lease import serving_check
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import Secret, build_settings
from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.lookups import SqlCatalog
from objstore.model.instant import Instant
from objstore.observability.metrics import Metrics
from objstore.operating_system.clock import SystemClock
from objstore.server.gateway.build import GatewayParts, open_gateway
from objstore.service.object_data.lost_data import LostData
from objstore.service.ports import Ids
from objstore.service.quotas.writes_in_flight import WritesInFlight
from tests.kit.catalogues.commands import bucket_record


def test_bucket_change_is_visible_to_another_gateway(tmp_path) -> None:
    async def scenario():
        async with (
            SqliteControlStore.open(tmp_path / "control.sqlite") as control,
            CatalogStore(tmp_path / "catalog.sqlite", on_fatal=lambda _error: None) as store,
        ):
            parts = GatewayParts(
                settings=build_settings({"dirs": (Path("d"),)}),
                control=control,
                ensure_current=serving_check(control, None),
                catalog=SqlCatalog([store]),
                data=None,
                writes=WritesInFlight(ask_others=None),
                ids=Ids(os.urandom),
                clock=SystemClock(),
                trusted_time=None,
                lost_data=LostData(control),
                has_auto_encryption=bool,
                key_creation_error="",
                is_offline=False,
                root_keys=RootKeys("root", Secret("secret-key"), KeyOrigin.GIVEN),
                metrics=Metrics(),
                host_id=bytes(range(24)),
            )
            with open_gateway(parts) as one, open_gateway(parts) as other:
                record = bucket_record()
                await one.registry.publish(record, Instant(1))
                assert await one.registry.find(record.name) == record
                tagged = msgspec.structs.replace(record, tags=(("a", "b"),))
                await other.registry.change(record, lambda _: tagged)
                found = await one.registry.find(record.name)
                assert found.tags == (("a", "b"),)
                assert one.pipeline.next_request_id() == "0001020300000001"

    asyncio.run(scenario())
