"""Scenarios for buckets and STS, and the list of all scenarios."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from tests.kit.differential.object_scenarios import OBJECT_SCENARIOS
from tests.kit.differential.request import Request, request
from tests.kit.differential.scenario import (
    FUTURE,
    KEY,
    OWN_FIELDS,
    PUT,
    TAGS,
    VERSIONING,
    Scenario,
    policy,
    statement,
)

NOT_COMPARED = {
    "MinIO does not implement it": (
        r".*(Analytics|IntelligentTiering|Inventory|Metrics)Configurations?|.*(OwnershipControls|PublicAccessBlock|Resource)"
        r"|PutBucket(AccelerateConfiguration|Logging|RequestPayment|Website|Cors)|DeleteBucketCors|.*Bucket(Quota|Snapshots?)"
        r"|UpdateObjectEncryption|RenameObject|MergeVersions|GetBucketDefaultStorageClass"
    ),
    "MinIO needs a remote tier": r"RestoreObject",
    "it reports or starts background work": r".*BucketReplication(Metrics|Resync)",
    "its response does not end": r"Listen(Bucket)?Notification",
}
"""Patterns for the S3 operations of objstore that have no scenario, by reason."""

_RULE = "<LifecycleConfiguration><Rule><ID>Rule</ID><Status>Enabled</Status>{}</Rule></LifecycleConfiguration>"
_EXPIRY = _RULE.format(
    "<Filter><Prefix>tmp/</Prefix></Filter><Expiration><Days>7</Days></Expiration>"
)
_OTHER_RULES = {
    "date": f"<Prefix>tmp/</Prefix><Expiration><Date>{FUTURE}</Date></Expiration>",
    "tags": "<Filter><And><Prefix>tmp/</Prefix><Tag><Key>a</Key><Value>b</Value></Tag>"
    "<ObjectSizeGreaterThan>5</ObjectSizeGreaterThan></And></Filter><Expiration><Days>7</Days></Expiration>",
    "versions": "<Filter/><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
    "<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays><NewerNoncurrentVersions>2</NewerNoncurrentVersions>"
    "</NoncurrentVersionExpiration>",
}
_ENCRYPTION = (
    "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
    "</ApplyServerSideEncryptionByDefault><BucketKeyEnabled>false</BucketKeyEnabled></Rule></ServerSideEncryptionConfiguration>"
)
_LOCK = (
    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE</Mode>"
    "<Days>2</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
)
_NOTIFICATION = (
    "<NotificationConfiguration><QueueConfiguration><Id>Hook</Id><Queue>arn:minio:sqs::HOOK:webhook</Queue>"
    "<Event>s3:ObjectCreated:*</Event><Filter><S3Key><FilterRule><Name>prefix</Name><Value>in/</Value></FilterRule></S3Key>"
    "</Filter></QueueConfiguration></NotificationConfiguration>"
)
_LOCATION = "<CreateBucketConfiguration><LocationConstraint>us-east-1</LocationConstraint></CreateBucketConfiguration>"
_READ = statement("Allow", "GetObject", "/*") | {"Sid": "Read"}
_PUT_POLICY = request(
    "PUT ?policy", policy=policy(_READ, statement("Allow", "ListBucket", ""), Id="Public")
)
_DENY = policy(statement("Allow", "*", "/*"), statement("Deny", "GetObject", "/*"))
_ASSUME = request(
    "POST /",
    "Content-Type: application/x-www-form-urlencoded",
    form="Action=AssumeRole&Version=2011-06-15",
)
_ASSUME_FIELDS = (
    "DurationSeconds=3600&RoleArn=arn:aws:iam::123456789012:role/app&RoleSessionName=App&ExternalId=abc&Policy="
    "&SourceIdentity=app&Tags=&PolicyArns="
)
_SIGN_INS = {
    "AssumeRoleWithWebIdentity": [("WebIdentityToken", "@jwt@")],
    "AssumeRoleWithLDAPIdentity": [("LDAPUsername", "alice"), ("LDAPPassword", "@password@")],
}
_REPLICATION = (
    "<ReplicationConfiguration><Role/><Rule><ID>Rule</ID><Status>Enabled</Status><Priority>1</Priority>"
    "<DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>"
    "<DeleteReplication><Status>Disabled</Status></DeleteReplication><Filter><Prefix>a/</Prefix></Filter>"
    "<Destination><Bucket>@target@</Bucket></Destination></Rule></ReplicationConfiguration>"
)
_FILES = [replace(PUT, key=key) for key in ("a/1.txt", "a/2 +é.txt", "a/b/3.txt", "a/c-4.txt", "z")]
_LISTING = "prefix=a/&delimiter=/&max-keys=2&encoding-type=url"
_CREATED = {"versioning": request("GET ?versioning"), "anonymous": request("GET", auth="anonymous")}
_UNSET = {
    "GetBucketAccelerateConfiguration": "GET ?accelerate",
    "GetBucketAcl": "GET ?acl",
    "GetBucketCors": "GET ?cors",
    "GetBucketLogging": "GET ?logging",
    "GetBucketReplication": "GET ?replication",
    "GetBucketRequestPayment": "GET ?requestPayment",
    "GetBucketWebsite": "GET ?website",
    "DeleteBucketReplication": "DELETE ?replication",
    "DeleteBucketWebsite": "DELETE ?website",
}

_full = partial(Scenario, owns_bucket=True)
_brief = partial(_full, varies=OWN_FIELDS)


def _access(auth: str) -> dict[str, Request]:
    lines = {"read": f"GET {KEY}", "list": "GET ?prefix=@folder@/", "write": f"PUT {KEY}"}
    return {name: request(line, auth=auth) for name, line in lines.items()}


def _configuration(
    name: str, subresource: str, body: str, delete: str = "", bucket: str = "plain"
) -> Iterator[Scenario]:
    put, get = request(f"PUT ?{subresource}", body=body), request(f"GET ?{subresource}")
    yield _full(f"Put{name}", put, [], {"stored": get}, bucket, varies=(*OWN_FIELDS, "wire"))
    yield _full(f"Get{name}", get, [put], bucket=bucket)
    yield _brief(f"Get{name}/unset", get)
    if delete:
        yield _brief(delete, request(f"DELETE ?{subresource}"), [put], {"stored": get})


SCENARIOS = (
    *OBJECT_SCENARIOS,
    Scenario("ListBuckets", request("GET /"), optional={"query": "max-buckets=1000"}),
    _full(
        "CreateBucket",
        request("PUT"),
        [],
        _CREATED,
        "absent",
        optional={
            "header": "x-amz-acl=private&x-amz-bucket-object-lock-enabled=true&x-amz-object-ownership=ObjectWriter"
        },
    ),
    _brief(
        "CreateBucket/location",
        request("PUT", body=_LOCATION),
        [],
        {"stored": request("GET ?location")},
        "absent",
    ),
    _brief("DeleteBucket", request("DELETE"), [], {"bucket": request("HEAD")}),
    _brief(
        "DeleteBucket/upload",
        request("DELETE"),
        [request(f"POST {KEY}?uploads")],
        {"bucket": request("HEAD")},
    ),
    _brief(
        "DeleteBucket/force",
        request("DELETE", "x-minio-force-delete: true"),
        [PUT],
        {"bucket": request("HEAD")},
    ),
    _full(
        "ListObjectVersions/marker",
        request("GET ?versions&key-marker=a/1z"),
        _FILES,
        optional={"query": "max-keys=2&version-id-marker="},
        varies=("query:max", "query:version"),
    ),
    Scenario("HeadBucket", request("HEAD")),
    Scenario("GetBucketLocation", request("GET ?location")),
    _full("ListObjects", request("GET"), _FILES, optional={"query": f"{_LISTING}&marker=a/1.txt"}),
    _full(
        "ListObjectsV2",
        request("GET ?list-type=2"),
        _FILES,
        optional={
            "query": f"{_LISTING}&start-after=a/1.txt&fetch-owner=true&continuation-token=&marker="
        },
    ),
    _brief(
        "ListObjectsV2/denied",
        request("GET ?list-type=2&prefix=secret/", auth="anonymous"),
        bucket="public",
    ),
    _full(
        "ListObjectVersions",
        request("GET ?versions"),
        [*_FILES, request("DELETE z")],
        bucket="versioned",
        optional={"query": f"{_LISTING}&key-marker=a/1.txt&version-id-marker="},
    ),
    *(Scenario(name, request(line), varies=OWN_FIELDS) for name, line in _UNSET.items()),
    _brief("PutBucketAcl", request("PUT ?acl", "x-amz-acl: private"), [], _CREATED),
    *_configuration("BucketTagging", "tagging", TAGS, "DeleteBucketTagging"),
    *_configuration("BucketVersioning", "versioning", VERSIONING),
    *_configuration("BucketEncryption", "encryption", _ENCRYPTION, "DeleteBucketEncryption"),
    *_configuration("BucketLifecycleConfiguration", "lifecycle", _EXPIRY, "DeleteBucketLifecycle"),
    *_configuration("BucketNotificationConfiguration", "notification", _NOTIFICATION),
    *_configuration("ObjectLockConfiguration", "object-lock", _LOCK, bucket="locked"),
    *(
        _full(
            f"PutBucketLifecycleConfiguration/{name}",
            request("PUT ?lifecycle", body=_RULE.format(rule)),
            [],
            {"stored": request("GET ?lifecycle")},
            varies=("xml:Rule/F", "xml:Rule/P", "xml:Rule/E", "xml:Rule/N"),
        )
        for name, rule in _OTHER_RULES.items()
    ),
    _full("PutBucketPolicy", _PUT_POLICY, [PUT], _access("anonymous")),
    _full(
        "PutBucketPolicy/deny",
        replace(_PUT_POLICY, policy=_DENY),
        [PUT],
        _access("anonymous"),
        varies=("policy:Statement/1",),
    ),
    _full("GetBucketPolicy", request("GET ?policy"), [replace(_PUT_POLICY, policy=policy(_READ))]),
    _brief("GetBucketPolicyStatus", request("GET ?policyStatus"), [_PUT_POLICY]),
    _brief("GetBucketPolicyStatus/unset", request("GET ?policyStatus")),
    _brief(
        "DeleteBucketPolicy", request("DELETE ?policy"), [PUT, _PUT_POLICY], _access("anonymous")
    ),
    Scenario(
        "PutBucketReplication",
        request("PUT ?replication", body=_REPLICATION),
        [],
        {"stored": request("GET ?replication")},
        "replicated",
        varies=OWN_FIELDS,
    ),
    *(
        Scenario(
            name,
            replace(
                _ASSUME,
                form=[("Action", name), ("Version", "2011-06-15"), *fields],
                auth="anonymous",
            ),
            [PUT],
            _access("session"),
            optional={"form": _ASSUME_FIELDS},
            varies=OWN_FIELDS,
        )
        for name, fields in _SIGN_INS.items()
    ),
    Scenario("AssumeRole", _ASSUME, [PUT], _access("session"), optional={"form": _ASSUME_FIELDS}),
    Scenario(
        "AssumeRole/role",
        replace(
            _ASSUME,
            form=[*_ASSUME.form, ("RoleArn", "arn:xxx:xxx:xxx:xxxx"), ("RoleSessionName", "App")],
        ),
        [PUT],
        _access("session"),
        varies=("form:Role",),
    ),
    Scenario(
        "AssumeRole/policy",
        replace(
            _ASSUME,
            policy=policy({name: one for name, one in _READ.items() if name != "Principal"}),
        ),
        [PUT],
        _access("session"),
        varies=("policy",),
    ),
)
