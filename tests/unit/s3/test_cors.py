"""Which pages of other origins may read what, and what their browsers are told (s3 rule 6.5)."""

import pytest

from objstore.model.buckets.cors import CORS_CODEC, CorsConfiguration, CorsRule
from objstore.s3.cors import Question, asked_names, grant_headers, grant_of, shared_headers

SITE = "https://www.example.com"
VARY = (b"Vary", b"Origin, Access-Control-Request-Headers, Access-Control-Request-Method")


def granted(question, *rules):
    return grant_of(CorsConfiguration(rules), question)


@pytest.mark.parametrize(
    ("pattern", "origin", "fits"),
    [
        (SITE, SITE, True),
        (SITE, "https://WWW.example.com", False),
        (SITE, "http://www.example.com", False),
        (SITE, f"{SITE}:8443", False),
        (f"{SITE}/", SITE, False),
        ("https://*.example.com", SITE, True),
        ("https://*.example.com", "https://a.b.example.com", True),
        ("https://*.example.com", "https://example.com", False),
        ("http://localhost:*", "http://localhost:3000", True),
        ("start*end", "startend", True),
        ("aba*aba", "aba", False),
        ("*", "null", True),
        ("", SITE, False),
    ],
)
def test_an_origin_is_the_whole_text(pattern, origin, fits):
    """Scheme, capitals and port count; one `*` stands for any text, but not twice for the same letters (6.5.3)."""
    found = granted(Question(origin, "GET"), CorsRule((pattern,), ("GET",)))
    assert (found is not None) == fits


def test_the_first_rule_that_fits_in_everything_counts():
    """A rule for the origin alone does not end the search: tools write one rule for reading and one for writing (6.5.3)."""
    reading = CorsRule((SITE,), ("GET", "HEAD"), rule_id="reading")
    writing = CorsRule(("*",), ("PUT",), ("content-*", "X-Amz-Meta-A"), rule_id="writing")
    assert granted(Question(SITE, "GET"), reading, writing).rule is reading
    assert granted(Question(SITE, "PUT"), reading, writing).rule is writing
    assert granted(Question(SITE, "DELETE"), reading, writing) is None
    asked = ("content-type", "x-amz-meta-a")
    assert granted(Question(SITE, "PUT", asked), reading, writing).names == asked
    assert granted(Question(SITE, "PUT", ("x-amz-meta-b",)), reading, writing) is None
    assert granted(Question(SITE, "GET", ("range",)), reading, writing) is None
    many = tuple(f"content-{number}" for number in range(101))
    assert granted(Question(SITE, "PUT", many[:100]), writing) is not None
    assert granted(Question(SITE, "PUT", many), writing) is None


def test_who_is_named_may_send_cookies():
    """A browser takes `*` and credentials together for a mistake, and refuses both (6.5.4)."""
    rule = CorsRule((SITE, "*"), ("GET", "PUT"), ("*",), ("ETag", "x-amz-version-id"), 600)
    named = dict(grant_headers(granted(Question(SITE, "GET", ("a", "b")), rule)))
    assert named == {
        b"Access-Control-Allow-Origin": SITE.encode(),
        b"Access-Control-Allow-Methods": b"GET, PUT",
        b"Access-Control-Allow-Headers": b"a, b",
        b"Access-Control-Expose-Headers": b"ETag, x-amz-version-id",
        b"Access-Control-Max-Age": b"600",
        b"Access-Control-Allow-Credentials": b"true",
        VARY[0]: VARY[1],
    }
    anybody = dict(grant_headers(granted(Question("https://b", "GET"), rule)))
    assert anybody[b"Access-Control-Allow-Origin"] == b"*"
    assert b"Access-Control-Allow-Credentials" not in anybody
    assert b"Access-Control-Allow-Headers" not in anybody


def test_every_answer_of_a_bucket_with_rules_says_what_it_depends_on():
    """A cache would hand the copy for an image tag to a script, whose browser then misses the headers (6.5.5)."""
    record = CORS_CODEC.encode(CorsConfiguration((CorsRule((SITE,), ("GET",)),)))
    assert shared_headers(b"", "GET", {"origin": SITE}) == []
    assert shared_headers(record, "GET", {}) == [VARY]
    assert shared_headers(record, "GET", {"origin": "https://b"}) == [VARY]
    assert shared_headers(record, "PUT", {"origin": SITE}) == [VARY]
    told = shared_headers(record, "GET", {"origin": SITE})
    assert (b"Access-Control-Allow-Origin", SITE.encode()) in told
    assert VARY in told


def test_names_of_headers_come_in_any_form():
    """Browsers send lower case without blanks, other clients what they like."""
    headers = {"access-control-request-headers": "Content-Type , ,X-Amz-Date"}
    assert asked_names(headers) == ("content-type", "x-amz-date")
    assert asked_names({}) == ()
