"""A node of several that cannot reach the catalogue knows nothing of objects, and says so."""

from __future__ import annotations

import asyncio
import os
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from types import SimpleNamespace

from objstore.cluster.control.lease import serving_check
from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import ClusterSettings
from objstore.observability.metrics import Metrics
from objstore.server.gateway.build import GatewayParts, open_gateway
from objstore.service.object_data.lost_data import LostData
from objstore.service.ports import Ids
from objstore.service.quotas.writes_in_flight import WritesInFlight
from tests.http.conftest import Clock, Web, settings_for
from tests.kit.catalogues.node_group import make_small, open_nodes
from tests.kit.waiting import until

DEADLINE_S = 300.0
ETAG = '"900150983cd24fb0d6963f7d28e17f72"'  # of "abc"
QUESTIONS = (
    *((method, f"/box/{key}", (), ()) for method in ("GET", "HEAD") for key in ("kept", "nothing")),
    ("GET", "/box", (), ()),
    ("GET", "/box", (("list-type", "2"),), ()),
    ("GET", "/box", (("versions", ""),), ()),
    ("PUT", "/box/kept", (), (("if-match", ETAG),)),
    ("PUT", "/box/nothing", (), (("if-match", ETAG),)),
    *(("PUT", f"/box/{key}", (), (("if-none-match", "*"),)) for key in ("kept", "nothing")),
    ("DELETE", "/box/kept", (), (("if-match", ETAG),)),
    ("GET", "/made-elsewhere/key", (), ()),
    ("HEAD", "/made-elsewhere", (), ()),
)


SETTINGS = replace(settings_for(buckets=()), cluster=ClusterSettings(join=("a", "b", "c")))


@contextmanager
def web_of(node):
    """Give the gateway of a node; objects are too small for drives."""
    parts = GatewayParts(
        settings=SETTINGS,
        control=node.control,
        ensure_current=serving_check(node.control, None),
        catalog=node.catalog,
        data=None,
        writes=WritesInFlight(ask_others=None),
        ids=Ids(os.urandom),
        clock=Clock(),
        trusted_time=None,
        lost_data=LostData(node.control),
        has_auto_encryption=bool,
        key_creation_error="",
        is_offline=False,
        root_keys=RootKeys("root-key", SETTINGS.access.root_secret_key, KeyOrigin.GIVEN),
        metrics=Metrics(),
        host_id=bytes(24),
    )
    with open_gateway(parts) as gateway:
        app = SimpleNamespace(app=gateway.application(SETTINGS, None))
        yield Web(app, parts.clock, "root-key", SETTINGS.access.root_secret_key.reveal())


def test_a_node_that_is_cut_off_says_503_and_never_404(tmp_path, monkeypatch):
    """Programs take 404 and 412 for the truth: they would write anew, or delete elsewhere, what is there all the time."""
    make_small(monkeypatch)

    async def story():
        async with asyncio.timeout(DEADLINE_S), open_nodes(tmp_path) as group:
            with ExitStack() as stack:
                webs = [stack.enter_context(web_of(node)) for node in group.nodes]
                await webs[0].ask("PUT", "/box")
                await webs[0].ask("PUT", "/box/kept", body=b"abc")
                for node in group.nodes:
                    await until(lambda node=node: node.control.list("buckets/"))
                group.etcd.go()
                for node, web in zip(group.nodes, webs, strict=True):
                    assert (await web.ask("GET", "/box")).status == 200
                    node.cut()  # one of them leads the bucket, and has every row of it
                    node.catalog.retry_timeout_s = node.host.retry_timeout_s = 0.0
                    answers = {question: await web.ask(*question) for question in QUESTIONS}
                    assert {answer.status for answer in answers.values()} == {503}, answers
                    node.cut(is_cut=False)

    asyncio.run(story())
