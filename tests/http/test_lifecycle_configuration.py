"""Saving lifecycle rules, reading them back, and the response headers that they cause (s3 rule 6.6)."""

from __future__ import annotations

import json
from dataclasses import replace

import anyio
import pytest

from objstore.model.errors import ObjstoreError
from objstore.s3.configurations.lifecycle import MINIMUM_SIZE_HEADER
from objstore.s3.configurations.lifecycle_parser import parse_lifecycle
from objstore.s3.errors import error_code
from objstore.s3.syntax import xml
from objstore.server.node import open_node
from tests.http.conftest import Clock, Web

LIFECYCLE = (("lifecycle", ""),)
TAG = "<Tag><Key>a</Key><Value>1</Value></Tag>"


def element(name, **fields):
    return f"<{name}>{''.join(f'<{k}>{v}</{k}>' for k, v in fields.items())}</{name}>"


EXPIRE = element("Expiration", Days=3)
ABORT = element("AbortIncompleteMultipartUpload", DaysAfterInitiation=2)
MARKERS = element("Expiration", ExpiredObjectDeleteMarker="true")


def rule(actions=EXPIRE, condition="", rule_id="r", *, selector=None, status="Enabled"):
    selector = f"<Filter>{condition}</Filter>" if selector is None else selector
    return f"<Rule><ID>{rule_id}</ID>{selector}<Status>{status}</Status>{actions}</Rule>"


def document(*rules):
    return xml.document("LifecycleConfiguration", "".join(rules))


def move(target, **when):
    return element("Transition", **when, StorageClass=target)


def noncurrent(**fields):
    kind = "Transition" if "StorageClass" in fields else "Expiration"
    return element(f"NoncurrentVersion{kind}", **fields)


INVALID = {
    "MalformedXML": [
        "",
        "<Rules/>",
        "".join(rule(rule_id=n) for n in range(1001)),
        rule(status="enabled"),
        rule(selector=""),
        rule(selector="<Prefix>a</Prefix><Filter><Prefix>b</Prefix></Filter>"),
        rule(condition="logs/"),
        rule(condition="<prefix>a</prefix>"),
        rule(condition="<Prefix><Value>a</Value></Prefix>"),
        rule(condition=f"<Prefix>a</Prefix>{TAG}"),
        rule(condition="<And/>"),
        rule(condition="<And><Prefix>a</Prefix><Prefix>b</Prefix></And>"),
        rule(condition="<Tag><Value>a</Value></Tag>"),
        rule(EXPIRE * 2),
        rule("<Expiration/>"),
        rule(element("Expiration", Days=1, ExpiredObjectDeleteMarker="true")),
        rule(element("Expiration", ExpiredObjectDeleteMarker="yes")),
        *(rule(element("Expiration", Days=days)) for days in ("", "1.5", "1_0", "٣", 2**31)),
        *(
            rule(element("Expiration", Date=date))
            for date in ("2031-02-29T00:00:00Z", "20310101", "0001-01-01T00:00:00Z", "soon")
        ),
        *(rule(move(target, Days=1)) for target in ("STANDARD", "WARM-TIER", "")),
        rule(move("GLACIER", Days=1, Date="2031-01-01")),
        rule("<NoncurrentVersionExpiration/>"),
        rule("<AbortIncompleteMultipartUpload/>"),
    ],
    "InvalidArgument": [
        rule() * 2,
        rule(rule_id="x" * 256),
        rule(element("Expiration", Days=0)),
        rule(element("Expiration", Date="2031-01-01T00:00:01Z")),
        rule(element("Expiration", Date="2031-01-01T00:00:00+02:00")),
        rule(move("GLACIER", Days=-1)),
        rule(move("GLACIER", Days=3) + EXPIRE),
        rule(move("GLACIER", Days=1) + move("STANDARD_IA", Days=2)),
        rule(noncurrent(NoncurrentDays=0)),
        rule(noncurrent(NoncurrentDays=1, NewerNoncurrentVersions=101)),
        rule(noncurrent(NoncurrentDays=1) + noncurrent(NoncurrentDays=2, StorageClass="GLACIER")),
        rule(condition="<ObjectSizeGreaterThan>-1</ObjectSizeGreaterThan>"),
    ],
    "InvalidRequest": [
        rule(""),
        rule(condition=f"<And>{TAG}{TAG}</And>"),
        rule(condition=element("And", ObjectSizeGreaterThan=5, ObjectSizeLessThan=5)),
        rule(condition=f"<Prefix>{'é' * 513}</Prefix>"),
        rule(ABORT, TAG),
        rule(MARKERS, "<ObjectSizeLessThan>5</ObjectSizeLessThan>"),
        rule(move("GLACIER", Date="2031-01-01") + EXPIRE),
        rule(move("GLACIER", Days=1) + move("GLACIER", Days=2)),
        rule(noncurrent(NewerNoncurrentVersions=1), selector="<Prefix/>"),
    ],
    "InvalidTag": [rule(condition="<Tag><Key/></Tag>")],
    "NotImplemented": [
        rule(element("Expiration", Days=1, ExpiredObjectAllVersions="true")),
        rule(element("DelMarkerExpiration", Days=1)),
    ],
}


@pytest.mark.parametrize("code", INVALID)
def test_invalid_rules_get_the_error_of_s3(code):
    for rules in INVALID[code]:
        with pytest.raises(ObjstoreError) as caught:
            parse_lifecycle(xml.decode(document(rules), bytes_max=10**6))
        assert error_code(caught.value).code == code, rules[:300]


def test_rules_are_read_back_exactly_and_an_error_stores_nothing(run):
    everything = (
        move("REDUCED_REDUNDANCY", Days=0)
        + move("GLACIER", Days=2)
        + EXPIRE
        + noncurrent(NoncurrentDays=0, StorageClass="ONEZONE_IA")
        + noncurrent(NoncurrentDays=9, NewerNoncurrentVersions=100)
    )
    sizes = (
        "<ObjectSizeGreaterThan>0</ObjectSizeGreaterThan><ObjectSizeLessThan>9</ObjectSizeLessThan>"
    )
    sent = document(
        rule(everything, f"<And><Prefix> é&amp;&#13;</Prefix>{TAG}{sizes}</And>", "z"),
        rule(MARKERS + ABORT, "<Prefix></Prefix>", "empty prefix", status="Disabled"),
        rule(element("Expiration", Date="2999-12-31T00:00:00.000Z"), TAG, "a"),
        rule(element("Expiration", ExpiredObjectDeleteMarker="false"), rule_id="empty filter"),
        rule(selector="<Prefix></Prefix>", rule_id="legacy"),
        *(rule(condition=f"<Prefix>{n}/</Prefix>", rule_id=n) for n in range(995)),
    )

    async def story(web):
        varies = ((MINIMUM_SIZE_HEADER, "varies_by_storage_class"),)
        put = await web.ask("PUT", "/box", LIFECYCLE, varies, sent)
        assert (put.status, put.headers[MINIMUM_SIZE_HEADER]) == (200, varies[0][1])
        wrong = await web.ask("PUT", "/box", LIFECYCLE, body=document(rule(), rule("<Expire/>")))
        assert wrong.element("Message") == "Rule cannot contain Expire. (rule 2)"
        wrong = await web.ask("PUT", "/box", LIFECYCLE, ((MINIMUM_SIZE_HEADER, "0"),), sent)
        assert wrong.code == "InvalidRequest"
        got = await web.ask("GET", "/box", LIFECYCLE)
        assert (got.body, got.headers[MINIMUM_SIZE_HEADER]) == (sent, varies[0][1])

        await web.ask("PUT", "/box", LIFECYCLE, body=document(rule(rule_id="") * 2))
        got = await web.ask("GET", "/box", LIFECYCLE)
        assert got.headers[MINIMUM_SIZE_HEADER] == "all_storage_classes_128K"
        ids = [one.text_of("ID") for one in xml.decode(got.body, bytes_max=999).children]
        assert len(set(ids) - {""}) == 2
        assert (await web.ask("DELETE", "/box", LIFECYCLE)).status == 204
        assert (await web.ask("GET", "/box", LIFECYCLE)).code == "NoSuchLifecycleConfiguration"

    run(story)


def test_responses_name_the_due_date_and_the_rule(run):
    """The clock stands at 15 June 2025, 15:06 UTC."""
    expected = 'expiry-date="Thu, 19 Jun 2025 00:00:00 GMT", rule-id="a%20%22b%22%2F%C3%A9"'
    tagged = (("x-amz-tagging", "a=1"),)
    rules = document(
        rule(element("Expiration", Days=9), "<Prefix>logs/</Prefix>", "later"),
        rule(
            EXPIRE, f"<And>{TAG}<ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></And>", 'a "b"/é'
        ),
        rule(ABORT, "<Prefix>logs/</Prefix>", "old uploads"),
        rule(element("Expiration", Days=2**31 - 1), rule_id="beyond the calendar"),
    )
    reader = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = json.dumps({"Statement": [{**reader, "Resource": "arn:aws:s3:::box/*"}]}).encode()

    async def story(web):
        await web.ask("PUT", "/box", LIFECYCLE, body=rules)
        await web.ask("PUT", "/box", (("policy", ""),), body=policy)
        upload = await web.ask("POST", "/box/logs/parts", (("uploads", ""),), tagged)
        named = (("uploadId", upload.element("UploadId")),)
        part = await web.ask("PUT", "/box/logs/parts", (("partNumber", "1"), *named), body=b"vv")
        for answer in (upload, await web.ask("GET", "/box/logs/parts", named)):
            assert answer.headers["x-amz-abort-date"] == "Wed, 18 Jun 2025 00:00:00 GMT"
            assert answer.headers["x-amz-abort-rule-id"] == "old uploads"
        parts = element("Part", PartNumber=1, ETag=part.headers["etag"])
        complete = xml.document("CompleteMultipartUpload", parts)
        for answer in (
            await web.ask("PUT", "/box/logs/k", (), tagged, b"vv"),
            await web.ask("GET", "/box/logs/k"),
            await web.ask("HEAD", "/box/logs/k"),
            await web.as_user("ann-key", "ann-secret-0123").ask(
                "GET", "/box/logs/k"
            ),  # may not read tags
            await web.ask("PUT", "/box/copy", (), (("x-amz-copy-source", "/box/logs/k"),)),
            await web.ask("POST", "/box/logs/parts", named, body=complete),
        ):
            assert answer.headers["x-amz-expiration"] == expected
        assert (await post_form(web, "logs/form")).headers["x-amz-expiration"].endswith('"later"')
        for answer in (
            await web.ask("PUT", "/box/small", (), tagged, b"v"),
            await web.ask("GET", "/box/logs/k", (("versionId", "null"),)),
            await web.ask("POST", "/box/other", (("uploads", ""),)),
        ):
            assert answer.status == 200
            assert not {"x-amz-expiration", "x-amz-abort-date"} & set(answer.headers)

    run(story)


async def post_form(web, key):
    policy = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::box/*",
    }
    await web.ask(
        "PUT", "/box", (("policy", ""),), body=json.dumps({"Statement": [policy]}).encode()
    )
    field = '--b\r\nContent-Disposition: form-data; name="{}"\r\n\r\n{}\r\n'
    body = f"{field.format('key', key)}{field.format('file', 'v')}--b--\r\n".encode()
    headers = (("host", "store.example"), ("content-type", "multipart/form-data; boundary=b"))
    call = web.signed("POST", "/box", body=body)
    return await web.send(replace(call, headers=(*headers, ("content-length", str(len(body))))))


def test_a_short_day_is_stored_with_the_rules_but_not_shown_in_headers(tmp_path, settings_of):
    async def story(day_s, *, saves):
        settings, clock = settings_of(tmp_path), Clock()
        settings = replace(settings, s3=replace(settings.s3, lifecycle_day_s=day_s))
        async with open_node(settings, clock=clock) as node:
            web = Web(node, clock, "root-key", "root-secret-0123456789")
            if saves:
                await web.ask("PUT", "/box", LIFECYCLE, body=document(rule()))
                put = await web.ask("PUT", "/box/k", body=b"v")
                assert "19 Jun 2025" in put.headers["x-amz-expiration"]
            request = json.dumps({"bucket": "box", "at": "2025-06-16"}).encode()
            preview = await web.ask("POST", "/_/api/v1/lifecycle-preview", body=request)
            (result,) = json.loads(preview.body)["results"]
            assert result["samples"][0]["due"] == "2025-06-15T15:07:10.000Z"

    anyio.run(lambda: story(10.0, saves=True))
    anyio.run(lambda: story(86_400.0, saves=False))
