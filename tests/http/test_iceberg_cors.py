"""CORS for the Iceberg catalog."""

from __future__ import annotations

from objstore.testing.raw_client import RawCall
from tests.http.test_iceberg_buckets import send_xml
from tests.kit.clients.iam import ROOT
from tests.kit.clients.iceberg import IcebergClient
from tests.kit.clients.restore import RestoreClient

PAGE, ALLOWED = "https://app.example", "access-control-allow-origin"
RULES = (
    f"<CORSConfiguration><CORSRule><AllowedOrigin>{PAGE}</AllowedOrigin><AllowedHeader>authorization</AllowedHeader>"
    "<AllowedMethod>GET</AllowedMethod><AllowedMethod>POST</AllowedMethod></CORSRule></CORSConfiguration>"
)


def test_the_rules_of_the_named_bucket_decide(run):
    async def story(web):
        client = await IcebergClient.of_new_warehouse(web)

        async def allows(method, path, origin=PAGE, names="authorization", **query):
            headers = {
                "origin": origin,
                "access-control-request-method": method,
                "access-control-request-headers": names,
            }
            path = f"/_iceberg/v1/{path}"
            call = RawCall("OPTIONS", path, tuple(query.items()), tuple(headers.items()))
            response = await web.send(call)
            assert (response.status, response.headers.get(ALLOWED)) in {(200, origin), (403, None)}
            return response.status == 200

        assert not await allows("POST", "oauth/tokens")
        await send_xml(RestoreClient(web), "PUT", "cors", RULES)
        assert await allows("POST", "oauth/tokens")
        assert await allows("GET", "config", warehouse="s3://box/")
        assert await allows("POST", "box/namespaces")
        assert not await allows("POST", "oauth/tokens", "https://other.example")
        assert not await allows("GET", "config", warehouse="other")
        assert not await allows("GET", "config")
        assert not await allows("GET", "other/namespaces")
        assert not await allows("DELETE", "box/namespaces/db")
        assert not await allows("GET", "box/namespaces", names="x-other")

        origin = ("origin", PAGE)
        responses = [
            await client.request_token(origin, client_id=ROOT[0], client_secret=ROOT[1]),
            await client.request_token(origin, client_id=ROOT[0], client_secret="wrong"),
            await client.send("GET", "/config", b"", [origin], warehouse="box"),
            await client.send("GET", "no/such/path", b"", [origin]),
            await IcebergClient(web).send("GET", "namespaces", b"", [origin]),
        ]
        assert [one.status for one in responses] == [200, 401, 200, 404, 401]
        assert {one.headers.get(ALLOWED) for one in responses} == {PAGE}
        foreign = await client.send("GET", "namespaces", b"", [("origin", "https://other.example")])
        assert (foreign.status, foreign.headers.get(ALLOWED)) == (200, None)
        await web.ask("DELETE", "/_/api/v1/warehouses/box")
        assert not await allows("POST", "oauth/tokens")

    run(story)
