"""Decoding of CORS rules, and of what browsers ask (s3 rules 6.5.1, 6.5.2)."""

import pytest

from objstore.model.buckets.cors import CorsConfiguration, CorsRule
from objstore.model.errors import BadRequestError, InsufficientPreflight, MalformedXml
from objstore.s3.configurations.cors import CORS
from objstore.s3.cors import Question
from objstore.s3.inputs import PreflightInput

LEAST = "<AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>"


def document(*rules):
    inner = "".join(f"<CORSRule>{rule}</CORSRule>" for rule in rules)
    return f'<CORSConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{inner}</CORSConfiguration>'


def test_rules_come_back_as_they_were_set(decode, request_of):
    """Terraform compares what it reads with what it wrote: case, order and what is missing stay (6.5.1)."""
    whole = (
        "<ID>one</ID><AllowedOrigin>https://A.example</AllowedOrigin><AllowedOrigin></AllowedOrigin>"
        "<AllowedMethod>PUT</AllowedMethod><AllowedMethod>GET</AllowedMethod><AllowedHeader>X-Amz-*</AllowedHeader>"
        "<ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>0</MaxAgeSeconds>"
    )
    got = decode("PutBucketCors", xml=document(whole, LEAST), key=None).value
    assert got == CorsConfiguration(
        (
            CorsRule(("https://A.example", ""), ("PUT", "GET"), ("X-Amz-*",), ("ETag",), 0, "one"),
            CorsRule(("*",), ("GET",)),
        )
    )
    shown = CORS.encode(got, request_of()).body.decode()
    assert decode("PutBucketCors", xml=shown, key=None).value == got


@pytest.mark.parametrize(
    "rules",
    [
        (),
        ("",),
        ("<AllowedOrigin>*</AllowedOrigin>",),
        ("<AllowedMethod>GET</AllowedMethod>",),
        (f"{LEAST}<AllowedHeaders>*</AllowedHeaders>",),
        (f"{LEAST}<MaxAgeSeconds>soon</MaxAgeSeconds>",),
        (f"{LEAST}<MaxAgeSeconds>-1</MaxAgeSeconds>",),
        (f"{LEAST}<ID>a</ID><ID>b</ID>",),
    ],
)
def test_another_form_is_malformed(decode, rules):
    """A rule that was half understood would let in too many, or nobody (1.6.5)."""
    with pytest.raises(MalformedXml):
        decode("PutBucketCors", xml=document(*rules), key=None)


@pytest.mark.parametrize(
    ("rule", "text"),
    [
        (LEAST.replace("GET", "get"), "Unsupported method is get"),
        (LEAST.replace("GET", "OPTIONS"), "Unsupported method is OPTIONS"),
        (LEAST.replace("*", "*a*"), 'AllowedOrigin "*a*" can not have more than one wildcard.'),
        (f"{LEAST}<AllowedHeader>**</AllowedHeader>", 'AllowedHeader "**" can not have more'),
        (f"{LEAST}<ExposeHeader>*</ExposeHeader>", 'ExposeHeader "*" contains wildcard.'),
        (f"{LEAST}<ExposeHeader>a&#13;&#10;b:c</ExposeHeader>", "contains invalid character"),
        (f"{LEAST}<ID>{'i' * 256}</ID>", "ID length"),
    ],
)
def test_values_are_refused_in_the_words_of_s3(decode, rule, text):
    """People search for these texts (6.5.1). A line end in a name would write headers into every answer."""
    with pytest.raises(BadRequestError) as caught:
        decode("PutBucketCors", xml=document(rule), key=None)
    assert text in caught.value.message


def test_a_hundred_rules_are_the_most(decode):
    """S3's limit (6.5.1)."""
    full = decode("PutBucketCors", xml=document(*[LEAST] * 100), key=None)
    assert len(full.value.rules) == 100
    with pytest.raises(BadRequestError, match="allowed limit of 100 rules"):
        decode("PutBucketCors", xml=document(*[LEAST] * 101), key=None)


def test_a_preflight_needs_its_two_headers(decode):
    """Origin is judged first (6.5.2)."""
    whole = {"origin": "https://a", "access-control-request-method": "PUT"}
    question = Question("https://a", "PUT")
    assert decode("PreflightRequest", headers=whole) == PreflightInput("bucket", question, True)
    assert not decode("PreflightRequest", headers=whole, key=None).is_object
    with pytest.raises(InsufficientPreflight, match="InsufficientPreflight"):
        decode("PreflightRequest", headers={"access-control-request-method": "PUT"})
    with pytest.raises(InsufficientPreflight, match="null"):
        decode("PreflightRequest", headers={"origin": "https://a"})
