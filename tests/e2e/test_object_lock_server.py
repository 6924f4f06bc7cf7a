"""Object lock on a server process: an open connection, and the command `clock`."""

from __future__ import annotations

from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

from click.testing import CliRunner

from objstore.cli.clock import clock
from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient

DEFAULT = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}


def test_an_open_connection_follows_a_new_lock_and_the_clock_is_trusted():
    with S3Server(buckets=["box"], syncs=False) as server:
        s3, url = server.client(), urlsplit(server.endpoint_url)
        signer = RawClient(url.hostname, url.port, server.access_key, server.secret_key)
        s3.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
        with closing(HTTPConnection(url.hostname, url.port, timeout=60)) as connection:

            def send(method, path, body=b""):
                headers = (("content-length", str(len(body))),) if body else ()
                call = signer.signed(RawCall(method, path, (), headers, body))
                connection.request(method, path, body or None, dict(call.headers))
                response = connection.getresponse()
                return response, response.read()

            for _ in range(5):
                assert send("PUT", "/box/k", b"data")[0].status == 200
                assert send("HEAD", "/box/k")[0].status == 200

            configuration = {"ObjectLockEnabled": "Enabled", "Rule": DEFAULT}
            s3.put_object_lock_configuration(Bucket="box", ObjectLockConfiguration=configuration)
            s3.put_object(Bucket="box", Key="k", Body=b"locked")
            for _ in range(5):
                assert b"Content-MD5" in send("PUT", "/box/k", b"data")[1]
                assert send("HEAD", "/box/k")[0].headers["x-amz-object-lock-mode"] == "COMPLIANCE"

        keys = {
            "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
            "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
        }
        for options in ([], ["--accept"]):
            result = CliRunner().invoke(
                clock, ["--url", server.endpoint_url, *options], env=keys, standalone_mode=False
            )
            assert (result.return_value, result.exception) == (0, None)
            assert "Trusted time  20" in result.output
