"""The console's translation of requests for the S3 pipeline."""

from __future__ import annotations

from objstore.console.s3_route import attachment, s3_scope


def test_a_key_is_what_was_sent_and_a_host_names_no_bucket() -> None:
    """`a//b` and `a%2Fb` are other objects than `a/b`; `photos.localhost` would read as a bucket on the port of S3."""
    headers = [
        (b"host", b"photos.localhost:9001"),
        (b"cookie", b"secret"),
        (b"origin", b"x"),
        (b"range", b"bytes=0-1"),
    ]
    mounted = {"root_path": "/s3", "query_string": b"versionId=1", "headers": headers}
    for path in ("/box/a//b", "/box/a%2Fb", "/box/../x", "/box/%01", "/box", "/"):
        scope = s3_scope(mounted | {"path": f"/s3{path}"})
        assert scope["raw_path"] == path.encode()
        assert scope["headers"] == [(b"host", b"localhost"), (b"range", b"bytes=0-1")]
        assert scope["query_string"] == b"versionId=1"


def test_a_download_has_its_name_and_can_say_nothing_else() -> None:
    """Names hold quotes, line breaks and every alphabet; a header must survive all of them."""
    for key, plain, encoded in (
        ("a/%E4%B8%AD%E6%96%87%20a%25b.txt", "__ a%b.txt", "%E4%B8%AD%E6%96%87%20a%25b.txt"),
        (
            "a%0D%0ASet-Cookie%3A%20x%22.html",
            "a__Set-Cookie: x_.html",
            "a%0D%0ASet-Cookie%3A%20x%22.html",
        ),
        ("folder/", "folder", "folder"),
        ("%2Fetc%5Cx", "_etc_x", "_etc_x"),
        ("/", "object", ""),
    ):
        expected = f"attachment; filename=\"{plain}\"; filename*=UTF-8''{encoded}"
        assert attachment(key).decode() == expected
