"""Looking at objects, and taking many of them home: what people stored stays what it is, and can do nothing."""

from __future__ import annotations

import io
import json
import zipfile
from urllib.parse import quote, urlencode

import pytest

from objstore.console.preview import shown_type
from objstore.model.errors import InvalidAccessKeyId
from tests.kit.clients.actor import S3, Actor, allow, deny
from tests.kit.clients.browser import ANN, Browser
from tests.kit.clients.iam import Iam

FORM = (("content-type", "application/x-www-form-urlencoded"), ("origin", "null"))
"""As browsers send it from a page with `Referrer-Policy: no-referrer`."""


@pytest.mark.parametrize(
    ("stored", "shown"),
    [
        (b"image/png", b"image/png"),
        (b"IMAGE/SVG+XML; x=y", b"image/svg+xml"),
        (b"text/html; charset=latin1", b"text/html; charset=latin1"),
        (b"application/pdf", b"application/pdf"),
        (b"text/javascript", b"text/plain; charset=utf-8"),
        (b"application/geo+json", b"text/plain; charset=utf-8"),
        (b"application/octet-stream", None),
        (b"application/xhtml+xml", b"text/plain; charset=utf-8"),
        (b"image/png\nx", None),
        (b"", None),
    ],
)
def test_the_stored_type_decides_by_a_list(stored, shown) -> None:
    """Whoever uploads chooses the type: what is not known to be harmless is not shown."""
    assert shown_type(stored) == shown


@pytest.mark.parametrize(
    ("stored", "key", "shown"),
    [
        (b"binary/octet-stream", "a/Photo.JPG", b"image/jpeg"),
        (b"application/octet-stream", "page.html", b"text/plain; charset=utf-8"),
        (b"application/zip", "a.png", None),
        (b"binary/octet-stream", "png", None),
        (b"binary/octet-stream", "a.png/b", None),
    ],
)
def test_the_extension_decides_only_without_a_stored_type(stored, key, shown) -> None:
    """boto3 sets no content type by default."""
    assert shown_type(stored, key) == shown


def test_a_preview_shows_itself_and_runs_nothing(run):
    """Previews come from the console's own origin, and somebody else may have stored them."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        kind = (("content-type", "text/html"), ("content-disposition", "attachment"))
        await browser.ask(
            "PUT", "/s3/box/a.html", headers=(("x-objstore-console", "1"), *kind), body=b"<script>"
        )
        shown = await browser.ask("GET", "/view/box/a.html", headers=())
        assert (shown.status, shown.body) == (200, b"<script>")
        assert shown.headers["content-disposition"].startswith('inline; filename="a.html"')
        policy = shown.headers["content-security-policy"]
        assert "sandbox" in policy
        assert "allow-scripts" not in policy
        part = await browser.ask("GET", "/view/box/a.html", headers=(("range", "bytes=1-3"),))
        assert (part.status, part.body) == (206, b"scr")
        for name in ("b.png", "b.bin"):
            await browser.ask("PUT", f"/s3/box/{name}", body=b"x")
        untyped = await browser.ask("GET", "/view/_", query=(("object", "box/b.png"),))
        assert (untyped.headers["content-type"], untyped.body) == ("image/png", b"x")
        hidden = await browser.ask("GET", "/view/box/b.bin", headers=())
        assert (hidden.status, b"NoPreview" in hidden.body) == (415, True)
        assert (await browser.ask("GET", "/view/box/none", headers=())).status == 404
        elsewhere = (("origin", "http://127.0.0.1:9000"),)
        assert (await browser.ask("GET", "/view/box/a.html", headers=elsewhere)).status == 403
        assert (await Browser(web).ask("GET", "/view/box/a.html", headers=())).status == 401

    run(story)


def test_no_browser_decodes_an_object_or_sets_its_cache_control(run):
    """Only a whole preview keeps its Content-Encoding."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        sent = {"content-encoding": "gzip", "cache-control": "no-cache", "pragma": "no-cache"}
        headers = (("x-objstore-console", "1"), *sent.items())
        await browser.ask("PUT", "/s3/box/a.txt", headers=headers, body=b"packed")
        stored = (await Actor(web).s3("HEAD", "/box/a.txt")).headers
        assert {name: stored[name] for name in sent if name in stored} == {
            "content-encoding": "gzip"
        }
        for method, route, more, encoding in (
            ("GET", "s3", (), "identity"),
            ("HEAD", "s3", (), "identity"),
            ("GET", "view", (("range", "bytes=0-1"),), "identity"),
            ("GET", "view", (), "gzip"),
        ):
            answer = await browser.ask(method, f"/{route}/box/a.txt", headers=more)
            assert answer.headers["content-encoding"] == encoding
            assert answer.headers["x-objstore-content-encoding"] == "gzip"

    run(story)


def test_a_folder_comes_as_one_file_that_opens(run):
    """Elsewhere it is collected in memory first, or its names are garbled."""

    async def story(web):
        browser = Browser(web)
        token = (await browser.sign_in())["token"]
        files = {"a": b"1", "中 文/x": b"22" * 99_999, "b/": b"", "b/c": b""}
        for name, body in files.items():
            await browser.ask("PUT", f"/s3/box/f/{quote(name)}", body=body)
        await browser.ask("PUT", "/s3/box/other", body=b"no")

        async def fetch(**fields):
            body = urlencode({"token": token, "bucket": "box", **fields}, doseq=True).encode()
            return await browser.ask("POST", "/zip", headers=FORM, body=body)

        whole = await fetch(prefix="f/")
        assert int(whole.headers["content-length"]) == len(whole.body)
        assert 'filename="f.zip"' in whole.headers["content-disposition"]
        with zipfile.ZipFile(io.BytesIO(whole.body)) as archive:
            assert archive.testzip() is None
            assert {name: archive.read(name) for name in archive.namelist()} == files
        some = await fetch(prefix="f/", key=["f/a", "f/b/"])
        assert zipfile.ZipFile(io.BytesIO(some.body)).namelist() == ["a", "b/", "b/c"]
        assert (await fetch(token="x")).status == 403
        ann = Browser(web)
        token = (await ann.sign_in(ANN))["token"]
        browser.cookies = ann.cookies
        assert (await fetch(prefix="f/")).status == 403

    run(story)


async def zip_form(web, actor):
    """Sign in, and return a function that submits a selection of the bucket `box`."""
    browser = Browser(web)
    token = (await browser.sign_in(dict(zip(ANN, actor.keys, strict=True))))["token"]

    async def submit(more=(), **selection):
        fields = {"token": token, "selection": json.dumps({"bucket": "box", **selection})}
        body = urlencode({**fields, **dict(more)}).encode()
        return await browser.ask("POST", "/zip", headers=FORM, body=body)

    return submit


def entries_of(answer):
    """Return the contents of a ZIP response by entry name."""
    assert int(answer.headers["content-length"]) == len(answer.body)
    with zipfile.ZipFile(io.BytesIO(answer.body)) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def test_a_zip_holds_exactly_the_selection(run):
    """Line breaks, empty folders and objects named like a folder are included, and filters apply."""

    async def story(web):
        root = Actor(web)
        stored = {"f/": b"", "f/a\nb": b"1", "f/empty/": b"", "f/full/": b"2", "f/full/Maße": b"3"}
        for key, body in stored.items():
            await root.s3("PUT", f"/box/{quote(key)}", body=body)
        submit = await zip_form(web, root)
        everything = {"a_b": b"1", "empty/": b"", "full/_": b"2", "full/Maße": b"3"}
        assert entries_of(await submit(folders=["f/"], base="f/")) == everything
        exact = await submit(keys=["f/a\nb", "f/full/"], base="f/")
        assert entries_of(exact) == {"a_b": b"1", "full/_": b"2"}
        assert entries_of(await submit(folders=["f/e"], base="f/")) == {"empty/": b""}
        assert entries_of(await submit(folders=[""], contains="MASS")) == {"f/full/Maße": b"3"}
        many = [f"{number:04}{'中' * 300}" for number in range(150)]
        assert len(entries_of(await submit(keys=["f/a\nb", *many]))) == 2
        for invalid in ({"keys": "a"}, {"kyes": []}, {"keys": ["\ud800"]}):
            assert (await submit(**invalid)).status == 400

    run(story)


def test_a_zip_decrypts_objects_and_omits_those_with_a_customer_key(run):
    async def story(web):
        sse = "x-amz-server-side-encryption"
        await web.ask("PUT", "/box/managed", headers=[(sse, "AES256")], body=b"12")
        key = {"algorithm": "AES256", "key": "A" * 43 + "=", "key-md5": "cLyPS3KoaSFGi/joRB3OUQ=="}
        headers = [(f"{sse}-customer-{name}", value) for name, value in key.items()]

        async def over_tls(scope, receive, send):
            await web.node.app(scope | {"scheme": "https"}, receive, send)

        await web.send(web.signed("PUT", "/box/own", headers=headers, body=b"34"), app=over_tls)
        submit = await zip_form(web, Actor(web))
        entries = entries_of(await submit(folders=[""]))
        assert entries.pop("OMITTED-OBJECTS.txt").endswith(b"\nCustomerKeyRequired\town\n")
        assert entries == {"managed": b"12"}
        assert (await submit(keys=["own"])).status == 400

    run(story)


def test_a_zip_names_the_objects_that_it_omits(run):
    """One unreadable object neither fails the download nor disappears unnoticed."""

    async def story(web):
        root = Actor(web)
        for key in ("team/a", "team/closed%0A", "team/OMITTED-OBJECTS.txt"):
            await root.s3("PUT", f"/box/{key}", body=b"12")
        eve = await root.user("eve", allow("s3:*"), deny("s3:GetObject", f"{S3}box/team/closed*"))
        submit = await zip_form(web, eve)
        selection = {"keys": ["team/gone"], "folders": ["team/"], "base": "team/"}
        assert json.loads((await submit({"dry_run": "1"}, **selection)).body) == {
            "objects": 2,
            "bytes": 4,
            "omitted": 2,
            "first_omitted": "team/gone",
            "report": "OMITTED-OBJECTS.txt_",
        }
        entries = entries_of(await submit(**selection))
        report = entries.pop("OMITTED-OBJECTS.txt_")
        assert report.endswith(b"NoSuchKey\tteam/gone\nAccessDenied\tteam/closed%0A\n")
        assert entries == {"a": b"12", "OMITTED-OBJECTS.txt": b"12"}
        assert (await submit(folders=["team/closed"])).status == 403
        assert (await submit(keys=["team/gone"])).status == 404

    run(story)


def test_a_download_is_cut_when_its_access_key_is_revoked(run):
    """A long download must not outlive the key, and an incomplete archive must not look complete."""

    async def story(web):
        iam = Iam(web)
        access_key, secret_key = await iam.make("eve", "arn:aws:iam::aws:policy/readwrite")
        browser = Browser(web)
        signed_in = await browser.sign_in({"access_key": access_key, "secret_key": secret_key})
        for name in ("a", "b"):
            await browser.ask("PUT", f"/s3/box/{name}", body=f"content of {name}".encode())
        received = []

        async def revoking_console(scope, receive, _send):
            async def send(message):
                received.append(bytes(message.get("body", b"")))
                if received[-1] == b"content of a":
                    await iam.do("DeleteAccessKey", UserName="eve", AccessKeyId=access_key)

            await console(scope, receive, send)

        console = web.node.console
        body = urlencode({"token": signed_in["token"], "bucket": "box"}).encode()
        with pytest.raises(RuntimeError, match="already started") as raised:
            await browser.ask("POST", "/zip", headers=FORM, body=body, app=revoking_console)
        assert isinstance(raised.value.__cause__, InvalidAccessKeyId)
        assert b"content of a" in received
        assert b"content of b" not in received

    run(story)
