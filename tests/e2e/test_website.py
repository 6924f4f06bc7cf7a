"""Static websites, request payment and acceleration on a real server."""

from __future__ import annotations

import json
import uuid
from random import Random
from urllib.parse import quote

import pytest
from botocore.exceptions import ClientError

from objstore.testing import S3Server
from tests.kit.clients.website import DOMAIN, public_policy, visit
from tests.kit.waiting import wait_until

INDEX = {"IndexDocument": {"Suffix": "index.html"}}
WITH_ERROR = {**INDEX, "ErrorDocument": {"Key": "error.html"}}
LARGE = Random(1).randbytes(3_000_000)
OTHER_ACCOUNT = """
[[users]]
name = "ann"
access_key = "ann-key"
secret_key = "ann-secret-0123"
"""


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    audit_log = tmp_path_factory.mktemp("website") / "audit.log"
    arguments = [f"--website-domain={name}" for name in (DOMAIN, "www.example.test")]
    with S3Server(
        arguments=[*arguments, f"--audit-log={audit_log}"], config=OTHER_ACCOUNT
    ) as running:
        running.audit_log = audit_log
        running.s3 = running.client()
        yield running


class Site:
    """A public bucket with an index page."""

    def __init__(self, server, name, host=None):
        self.server, self.s3, self.name = server, server.s3, name
        self.host = host or f"{name}.{DOMAIN}"
        self.s3.create_bucket(Bucket=name)
        self.s3.put_bucket_policy(Bucket=name, Policy=public_policy(name))
        self.configure(INDEX)
        self.put("index.html", b"home", ContentType="text/html")

    def configure(self, website):
        self.s3.put_bucket_website(Bucket=self.name, WebsiteConfiguration=website)

    def put(self, key, body=b"", **more):
        self.s3.put_object(Bucket=self.name, Key=key, Body=body, **more)

    def get(self, path="/", method="GET", **headers):
        return visit(self.server.port, self.host, path, method, **headers)


@pytest.fixture
def site(host):
    return Site(host, f"site-{uuid.uuid4().hex[:12]}")


def error_of(call, **arguments):
    with pytest.raises(ClientError) as caught:
        call(**arguments)
    return caught.value.response["Error"]["Code"]


def rule(redirect, **condition):
    return {"Redirect": redirect, **({"Condition": condition} if condition else {})}


def with_rules(*rules):
    return {**INDEX, "RoutingRules": list(rules)}


def test_configurations_are_read_back_and_deleted(site):
    redirect = {
        "HostName": "a.test",
        "Protocol": "https",
        "HttpRedirectCode": "307",
        "ReplaceKeyPrefixWith": "",
    }
    rules = with_rules(
        rule(redirect, KeyPrefixEquals="<&>/", HttpErrorCodeReturnedEquals="404"),
        rule({"ReplaceKeyWith": "ü"}),
    )
    for website in (INDEX, WITH_ERROR | rules, {"RedirectAllRequestsTo": {"HostName": "a.test"}}):
        site.configure(website)
        found = site.s3.get_bucket_website(Bucket=site.name)
        del found["ResponseMetadata"]
        assert found == website
    site.s3.delete_bucket_website(Bucket=site.name)
    assert error_of(site.s3.get_bucket_website, Bucket=site.name) == "NoSuchWebsiteConfiguration"
    assert site.get().headers["x-amz-error-code"] == "NoSuchWebsiteConfiguration"


def test_invalid_configurations_change_nothing(site):
    target = {"HostName": "a.test"}
    invalid = {
        "InvalidArgument": [
            {},
            {"ErrorDocument": {"Key": "e"}},
            *({"IndexDocument": {"Suffix": suffix}} for suffix in ("", "a/b", "x" * 1025)),
            {**INDEX, "RedirectAllRequestsTo": target},
        ],
        "InvalidRequest": [
            {"RedirectAllRequestsTo": {**target, "Protocol": "ftp"}},
            *({"RedirectAllRequestsTo": {"HostName": name}} for name in ("", "a\nb", "http://a")),
            with_rules(rule({})),
            with_rules({"Condition": {}, "Redirect": target}),
            with_rules(rule({"ReplaceKeyWith": "a", "ReplaceKeyPrefixWith": "b"})),
            *(with_rules(rule({"HttpRedirectCode": code})) for code in ("200", "300", "x")),
            with_rules(rule(target, HttpErrorCodeReturnedEquals="302")),
            with_rules(*[rule(target)] * 51),
        ],
        "MalformedXML": [with_rules()],
    }
    for code, websites in invalid.items():
        for website in websites:
            assert error_of(site.configure, website=website) == code, website
    assert site.get().body == b"home"


def test_index_documents_and_folders(site):
    for folder in ("docs", "ü b", "/other.test"):
        site.put(f"{folder}/index.html", folder.encode())
        assert site.get(f"/{quote(folder)}/").body == folder.encode()
    assert site.get().headers["Content-Type"] == "text/html"
    assert site.get("/docs").redirect == site.get("/docs", "HEAD").redirect == (302, "/docs/")
    assert site.get("/%C3%BC%20b").redirect == (302, "/%C3%BC%20b/")
    assert site.get("/%2Fother.test").redirect == (302, "/%2Fother.test/")
    site.put("docs", b"file")
    assert site.get("/docs").body == b"file"
    assert site.get("/missing/").status == site.get("/" + "x" * 1020).status == 404


def test_queries_and_credentials_are_ignored(site):
    for query in ("utm=100%", "acl", "list-type=2", "versionId=x", "X-Amz-Signature=1", "%ff=%00"):
        assert site.get(f"/?{query}").body == b"home", query
    assert site.get("/?response-content-type=a/b").headers["Content-Type"] == "text/html"
    assert site.get(Authorization="Basic eDp5", x_amz_expected_bucket_owner="1").body == b"home"


def test_every_path_is_a_key_and_nothing_is_written(site):
    for key in ("_/metrics", "minio/health/live"):
        site.put(key, b"object")
        assert site.get(f"/{key}").body == b"object"
    for method in ("PUT", "POST", "DELETE"):
        page = site.get("/index.html", method)
        assert (page.status, page.headers["Allow"]) == (405, "GET, HEAD, OPTIONS")
    assert site.get().body == b"home"


def test_host_names(host):
    site = Site(host, "www.example.test", "WWW.example.test.:80")
    assert site.get().body == b"home"
    assert visit(host.port, f"www.example.test.{DOMAIN}").body == b"home"
    assert visit(host.port, f"absent.{DOMAIN}").headers["x-amz-error-code"] == "NoSuchBucket"
    unlisted = Site(host, "unlisted.example.test", "unlisted.example.test")
    assert unlisted.get().headers["Content-Type"] == "application/xml"


def test_ranges_conditions_and_head(site):
    site.configure(WITH_ERROR)
    site.put("error.html", b"sorry")
    site.put("large", LARGE, ServerSideEncryption="AES256")
    assert site.get("/large").body == LARGE
    part = site.get("/large", Range="bytes=5-9")
    assert (part.status, part.body) == (206, LARGE[5:10])
    head = site.get("/", "HEAD")
    assert (head.status, head.headers["Content-Length"]) == (200, "4")
    assert site.get(If_None_Match=head.headers["ETag"]).status == 304
    assert site.get(If_Match='"other"').status == 412
    beyond = site.get(Range="bytes=9-")
    assert (beyond.status, beyond.headers["Content-Range"]) == (416, "bytes */4")
    missing = site.get("/missing", Range="bytes=0-1", If_None_Match="*")
    assert (missing.status, missing.body) == (404, b"sorry")


def test_error_documents(site):
    site.configure(WITH_ERROR)
    page = site.get("/missing")
    assert (page.status, b"error document could not be read" in page.body) == (404, True)
    site.put("error.html", LARGE)
    assert site.get("/missing")[::2] == (404, LARGE)
    assert site.get("/missing", "HEAD")[::2] == (404, b"")
    site.put("error.html", WebsiteRedirectLocation="/index.html")
    assert site.get("/missing").redirect == (301, "/index.html")


def test_error_pages_show_text_as_text(site):
    page = site.get("/" + quote("<script>alert(1)</script>\r\nX: y"))
    assert (page.status, page.headers["Content-Type"]) == (404, "text/html; charset=utf-8")
    assert (b"<script>" in page.body, b"&lt;script&gt;" in page.body) == (False, True)
    assert b"<b>" not in visit(site.server.port, f"<b>.{DOMAIN}").body
    for path in ("/100%", "/%ff", "/%00", "/" + "x" * 1025):
        page = site.get(path)
        assert (page.status, page.body[:15]) == (400, b"<!doctype html>")


def test_policies_decide_what_visitors_see(site):
    site.configure(WITH_ERROR)
    for key in ("error.html", "docs/index.html", "private/index.html"):
        site.put(key, key.encode())
    site.put("private/link", WebsiteRedirectLocation="/secret")
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{site.name}/private/*",
        "Condition": {"StringNotEquals": {"aws:Referer": "trusted"}},
    }
    policy = public_policy(site.name, deny, is_listable=False)
    site.s3.put_bucket_policy(Bucket=site.name, Policy=policy)
    for path in ("/private/", "/private", "/private/link", "/missing"):
        assert site.get(path)[::2] == (403, b"error.html")
    assert site.get("/docs").status == 302
    assert site.get("/private/", Referer="trusted").status == 200
    site.s3.delete_bucket_policy(Bucket=site.name)
    page = site.get()
    assert (page.status, page.headers["x-amz-error-code"]) == (403, "AccessDenied")


def test_object_redirects(site):
    site.put("empty", WebsiteRedirectLocation="https://a.test/x?y=%20#z")
    site.put("docs/index.html", LARGE, WebsiteRedirectLocation="/new page")
    for headers in ({}, {"Range": "bytes=0-"}, {"If_None_Match": "*"}, {"If_Match": '"x"'}):
        assert site.get("/empty", **headers).redirect == (301, "https://a.test/x?y=%20#z")
    assert site.get("/docs/").redirect == (301, "/new%20page")
    site.s3.copy_object(Bucket=site.name, Key="copy", CopySource=f"{site.name}/empty")
    assert site.get("/copy").status == 200


def test_routing_rules(site):
    elsewhere = {"HostName": "a.test:8443", "Protocol": "https", "HttpRedirectCode": "307"}
    site.configure(
        with_rules(
            rule(
                {"ReplaceKeyPrefixWith": "#!/"},
                KeyPrefixEquals="app/",
                HttpErrorCodeReturnedEquals="404",
            ),
            rule({"ReplaceKeyPrefixWith": "new/"}, KeyPrefixEquals="old/"),
            rule({"ReplaceKeyWith": "never"}, KeyPrefixEquals="old/a"),
            rule({"ReplaceKeyPrefixWith": ""}, KeyPrefixEquals="strip/"),
            rule({"ReplaceKeyWith": "gone.html"}, KeyPrefixEquals="gone"),
            rule(elsewhere, HttpErrorCodeReturnedEquals="404"),
        )
    )
    site.put("app/real", b"real")
    site.put("old/a b", b"hidden")
    assert (site.get().body, site.get("/app/real").body) == (b"home", b"real")
    for path, target in {
        "/old/a%20b": "/new/a%20b",
        "/old/": "/new/",
        "/old/%0D%0A%3F": "/new/%0D%0A%3F",
        "/strip//a.test": "//a.test",
        "/gone/x": "/gone.html",
        "/app/x/": "/#!/x/",
    }.items():
        assert site.get(path).redirect == (301, f"http://{site.host}{target}")
    assert site.get("/ol").redirect == (307, "https://a.test:8443/ol")


def test_redirect_of_all_requests_needs_no_public_bucket(site):
    site.s3.delete_bucket_policy(Bucket=site.name)
    site.configure({"RedirectAllRequestsTo": {"HostName": "a.test", "Protocol": "https"}})
    assert site.get().redirect == (301, "https://a.test/")
    assert site.get("/a%20b/?x=%").redirect == (301, "https://a.test/a%20b/")


def test_cors(site):
    origin = "https://app.test"
    rules = [{"AllowedOrigins": [origin], "AllowedMethods": ["GET"]}]
    site.s3.put_bucket_cors(Bucket=site.name, CORSConfiguration={"CORSRules": rules})
    site.configure(with_rules(rule({"ReplaceKeyWith": ""}, KeyPrefixEquals="old")))
    site.put("docs/index.html")
    pages = [site.get(path, Origin=origin) for path in ("/", "/docs", "/old", "/missing")]
    pages.append(site.get("/", "OPTIONS", Origin=origin, Access_Control_Request_Method="GET"))
    assert [page.status for page in pages] == [200, 302, 301, 404, 200]
    for page in pages:
        assert page.headers.get_all("Access-Control-Allow-Origin") == [origin]
    assert site.get("/", "OPTIONS", Origin="x", Access_Control_Request_Method="GET").status == 403


def test_a_request_is_counted_and_audited_once(site):
    site.configure(WITH_ERROR)
    site.put("error.html", b"sorry")
    request_id = site.get("/missing").headers["x-amz-request-id"]

    def records():
        lines = site.server.audit_log.read_text().splitlines(keepends=True)
        return [json.loads(line) for line in lines if request_id in line and line.endswith("\n")]

    wait_until(records, "the audit record")
    (record,) = records()
    assert (record["api"], record["status"], record["error"]) == ("website", 404, "NoSuchKey")
    assert record["resource"] == f"arn:aws:s3:::{site.name}/missing"
    assert b'operation="WebsiteGetObject",status="404"' in site.server.get("/_/metrics")[1]


def test_requester_pays_denies_anonymous_and_unaware_callers(site):
    def set_payer(payer):
        site.s3.put_bucket_request_payment(
            Bucket=site.name, RequestPaymentConfiguration={"Payer": payer}
        )
        assert site.s3.get_bucket_request_payment(Bucket=site.name)["Payer"] == payer

    ann = site.server.client(aws_access_key_id="ann-key", aws_secret_access_key="ann-secret-0123")
    ann.create_bucket(Bucket=f"ann-{site.name}")
    page = {"Bucket": site.name, "Key": "index.html"}
    copy = {"Bucket": f"ann-{site.name}", "Key": "copy", "CopySource": page}
    set_payer("Requester")
    assert site.get().status == 403
    assert (
        visit(
            site.server.port,
            "localhost",
            f"/{site.name}/index.html",
            x_amz_request_payer="requester",
        ).status
        == 403
    )
    assert error_of(ann.get_object, **page) == error_of(ann.copy_object, **copy) == "AccessDenied"
    ann.head_object(**page, RequestPayer="requester")
    ann.copy_object(**copy, RequestPayer="requester")
    site.s3.head_object(**page)
    set_payer("BucketOwner")
    ann.head_object(**page)
    assert site.get().status == 200


def test_acceleration_is_read_back(site):
    put, get = (
        site.s3.put_bucket_accelerate_configuration,
        site.s3.get_bucket_accelerate_configuration,
    )
    assert "Status" not in get(Bucket=site.name)
    for status in ("Enabled", "Suspended"):
        put(Bucket=site.name, AccelerateConfiguration={"Status": status})
        assert get(Bucket=site.name)["Status"] == status
    assert (
        error_of(put, Bucket=site.name, AccelerateConfiguration={"Status": "On"}) == "MalformedXML"
    )
    site.s3.create_bucket(Bucket="with.dot")
    assert (
        error_of(put, Bucket="with.dot", AccelerateConfiguration={"Status": "Enabled"})
        == "InvalidRequest"
    )
