"""Random policies in MinIO's dialect, and random requests that they can apply to."""

from __future__ import annotations

import random
from typing import Any, NamedTuple

__all__ = ["BUCKETS", "OBJECTS", "USERS", "Probe", "random_policy", "random_probe"]

BUCKETS = ("box", "box-logs", "site")
USERS = ("ann", "bob", "cat", "dan")
OBJECTS = {
    "a.txt": "",
    "pub/a.jpg": "class=open",
    "private/key": "class=secret&team=x",
    "ann/own": "team=x",
}
"""The keys in each bucket, with their tags."""

_ON_OBJECTS = """
    GetObject GetObject PutObject DeleteObject GetObjectVersion DeleteObjectVersion GetObjectTagging PutObjectTagging
    DeleteObjectTagging GetObjectVersionTagging PutObjectVersionTagging DeleteObjectVersionTagging GetObjectAttributes
    GetObjectVersionAttributes GetObjectRetention GetObjectLegalHold AbortMultipartUpload GetObject* *Object *ObjectVersion*
"""
_ON_BUCKETS = "ListBucket ListBucketVersions GetBucketPolicy PutBucketPolicy GetBucketLocation ListBucket* GetBucket* *Bucket"
_ON_BOTH = "* * Get* Put* Delete* List* *Tagging Get*Configuration"
_KEYS = (
    "/*",
    "/*",
    "/*",
    "/pub/*",
    "/private/*",
    "/*.jpg",
    "/?.txt",
    "/${aws:username}/*",
    "/${aws:userid}/*",
    "/${aws:UserName}/*",
)
_TEXTS = {
    "aws:Referer": ("", "*", "http://a/", "http://*"),
    "aws:username": ("ann", "BOB", "*", ""),
    "aws:userid": ("ann", "bob", "anonymous", "${aws:username}"),
    "aws:principaltype": ("User", "AssumedRole", "Anonymous"),
    "s3:authType": ("REST-HEADER", "REST-QUERY-STRING", "*"),
    "s3:versionid": ("", "null", "*"),
    "s3:prefix": ("", "pub/", "p*", "${aws:username}/"),
    "s3:delimiter": ("/", ""),
    "s3:ExistingObjectTag/class": ("open", "secret"),
    "s3:RequestObjectTag/class": ("open", "secret"),
    "s3:RequestObjectTagKeys": ("class", "team"),
    "s3:x-amz-storage-class": ("STANDARD", "REDUCED_REDUNDANCY"),
    "s3:x-amz-server-side-encryption": ("AES256",),
    "s3:x-amz-copy-source": ("/box/*", "/site/a.txt"),
}
_OTHER_CONDITIONS = (
    ("Bool", "aws:SecureTransport", ("true", "false")),
    ("IpAddress NotIpAddress", "aws:SourceIp", ("127.0.0.0/8", "192.0.2.0/24")),
    ("NumericEquals NumericNotEquals NumericLessThan", "s3:max-keys", ("5", "10")),
    ("NumericLessThan NumericGreaterThan", "s3:signatureAge", ("600000",)),
    (
        "DateLessThan DateNotEquals",
        "aws:CurrentTime",
        ("2020-01-01T00:00:00Z", "2090-01-01T00:00:00Z"),
    ),
)
_OBJECT_REQUESTS = """
    GET GET HEAD PUT PUT COPY DELETE BATCH GET?tagging PUT?tagging DELETE?tagging GET?attributes GET?retention GET?legal-hold
    POST?uploads GET?uploadId=x DELETE?uploadId=x
"""
_BUCKET_REQUESTS = """
    GET GET?list-type=2 GET?versions HEAD PUT DELETE GET?uploads GET?location GET?policy GET?acl GET?tagging DELETE?tagging
    GET?versioning GET?lifecycle DELETE?lifecycle GET?encryption GET?notification GET?website GET?logging GET?accelerate
    GET?object-lock GET?replication GET?policyStatus PUT?policy
"""


class Probe(NamedTuple):
    """One request. `changed` is the key that it modifies if it succeeds."""

    method: str
    bucket: str
    key: str
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes = b""
    changed: str = ""

    def may_differ_under(self, policies: object) -> bool:
        """Return whether `s3:versionid` tests a version in the body, which MinIO does not see (docs/import.md)."""
        return b"<VersionId>" in self.body and "s3:versionid" in str(policies)


def random_policy(rng: random.Random, bucket: str = "") -> dict[str, Any]:
    """Return an identity policy, or the policy of a bucket. MinIO may find it invalid."""
    statements = [_statement(rng, bucket, "Allow") for _ in range(rng.randint(1, 2))]
    if rng.random() < 0.6:
        if rng.random() < 0.6:
            statements = [
                {"Effect": "Allow", "Action": ["s3:*"], "Resource": [f"arn:aws:s3:::{bucket}*"]}
            ]
        statements.append(_statement(rng, bucket, "Deny"))
    for statement in statements if bucket else ():
        statement["Principal"] = rng.choice(("*", "*", "*", {"AWS": ["*"]}, {"AWS": ["ann"]}))
    return {"Version": "2012-10-17", "Statement": statements}


def random_probe(rng: random.Random) -> Probe:
    bucket, key = rng.choice(BUCKETS), rng.choice([*OBJECTS, "", ""])
    method, _, subresource = rng.choice(
        (_OBJECT_REQUESTS if key else _BUCKET_REQUESTS).split()
    ).partition("?")
    name, _, value = subresource.partition("=")
    query, headers, body = {name: value} if name else {}, _some(rng, {"referer": "http://a/"}), ""
    tags = _some(rng, {"class": rng.choice(("open", "secret")), "team": "x"})
    changed = "" if method in ("GET", "HEAD", "POST") else key
    if not key:
        if method == "GET" and name in ("", "list-type", "versions"):
            query |= _some(
                rng, {"prefix": rng.choice(("", "pub/", "ann/")), "delimiter": "/", "max-keys": "5"}
            )
        body = "{}" if (method, name) == ("PUT", "policy") else ""
    elif method == "COPY":
        # MinIO does not read the tags of a copy's source, which docs/import.md lists. This source has none.
        method, headers["x-amz-copy-source"] = "PUT", f"/{rng.choice(BUCKETS)}/a.txt"
        headers["x-amz-metadata-directive"] = "REPLACE"
    elif method == "BATCH":
        version = rng.choice(("", "<VersionId>null</VersionId>"))
        body = f"<Delete><Object><Key>{key}</Key>{version}</Object></Delete>"
        method, key, query = "POST", "", {"delete": ""}
    elif (method, name) in (("PUT", ""), ("POST", "uploads")):
        headers |= _some(
            rng, {"x-amz-storage-class": "STANDARD", "x-amz-server-side-encryption": "AES256"}
        )
        headers |= {"x-amz-tagging": "&".join(map("=".join, tags.items()))} if tags else {}
    elif name != "uploadId":
        query |= _some(rng, {"versionId": "null"})
        headers |= {"x-amz-object-attributes": "ETag"} if name == "attributes" else {}
        pairs = "".join(
            f"<Tag><Key>{tag}</Key><Value>{text}</Value></Tag>" for tag, text in tags.items()
        )
        body = f"<Tagging><TagSet>{pairs}</TagSet></Tagging>" if method == "PUT" else ""
    return Probe(method, bucket, key, query, headers, body.encode(), changed)


def _some(rng: random.Random, choices: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in choices.items() if rng.random() < 0.45}


def _statement(rng: random.Random, bucket: str, effect: str) -> dict[str, Any]:
    actions = rng.sample(
        rng.choice((_ON_OBJECTS, _ON_OBJECTS, _ON_BUCKETS, _ON_BOTH, _ON_BOTH)).split(),
        rng.randint(1, 2),
    )
    names = (
        (bucket, bucket, f"{bucket}*")
        if bucket
        else (*BUCKETS, "*", "*", "box*", "*-logs", "b?x", "box?")
    )
    resources = [rng.choice(names) + rng.choice(_KEYS), *rng.sample(names, rng.randint(0, 2))]
    conditions = dict(_condition(rng) for _ in range(rng.choice((0, 0, 1, 1, 1, 2))))
    return {
        "Effect": effect,
        "NotAction" if rng.random() < 0.35 else "Action": [
            f"s3:{one}" for one in sorted(set(actions))
        ],
        "NotResource" if rng.random() < 0.1 else "Resource": [
            f"arn:aws:s3:::{one}" for one in sorted(set(resources))
        ],
        **({"Condition": conditions} if conditions else {}),
    }


def _condition(rng: random.Random) -> tuple[str, dict[str, Any]]:
    if rng.random() < 0.2:
        operators, key, values = rng.choice(_OTHER_CONDITIONS)
        return rng.choice(operators.split()), {key: rng.choice(values)}
    key = rng.choice(list(_TEXTS))
    if rng.random() < 0.15:
        return "Null", {key: rng.choice(("true", "false"))}
    parts = (
        ("", "", "ForAllValues:", "ForAnyValue:"),
        ("String", "StringNot"),
        ("Equals", "Like", "EqualsIgnoreCase"),
    )
    return "".join(map(rng.choice, parts)), {
        key: sorted(set(rng.choices(_TEXTS[key], k=rng.randint(1, 2))))
    }
