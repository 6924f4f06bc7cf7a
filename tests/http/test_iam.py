"""IAM and STS over a whole node: from a form to the next request that it decides."""

from __future__ import annotations

import json
from urllib.parse import unquote

import pytest
import structlog

from objstore.s3.operation import Access, Scope
from objstore.s3.routing.operations import OPERATIONS
from objstore.testing.raw_client import RawCall
from tests.kit.clients.iam import Iam, Session

HOST = "store.example"
FULL = "arn:aws:iam::aws:policy/AmazonS3FullAccess"
ANYTHING = json.dumps({"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}})


def test_a_user_may_what_his_policies_say(run):
    """From the next request on, and no longer than he has them."""

    async def story(web):
        iam = Iam(web)
        ann = web.as_user(*await iam.make("ann"))
        assert (await ann.ask("GET", "/box")).code == "AccessDenied"
        await iam.do("AttachUserPolicy", UserName="ann", PolicyArn=FULL)
        assert (await ann.ask("PUT", "/box/k", body=b"x")).status == 200
        await iam.do("DetachUserPolicy", UserName="ann", PolicyArn=FULL)
        assert (await ann.ask("GET", "/box/k")).code == "AccessDenied"
        await iam.do("CreateGroup", GroupName="readers")
        reads = {
            "Effect": "Allow",
            "Action": "s3:Get*",
            "Resource": "arn:aws:s3:::box/${aws:username}/*",
        }
        text = json.dumps({"Version": "2012-10-17", "Statement": reads})
        await iam.do("PutGroupPolicy", GroupName="readers", PolicyName="own", PolicyDocument=text)
        await iam.do("AddUserToGroup", GroupName="readers", UserName="ann")
        await web.ask("PUT", "/box/ann/k", body=b"hers")
        assert (await ann.ask("GET", "/box/ann/k")).body == b"hers"
        assert (await ann.ask("GET", "/box/k")).code == "AccessDenied"
        limit = {"UserName": "ann", "PermissionsBoundary": "arn:aws:iam::aws:policy/writeonly"}
        await iam.do("PutUserPermissionsBoundary", **limit)
        assert (await ann.ask("GET", "/box/ann/k")).code == "AccessDenied"

    run(story)


def test_a_key_is_changed_without_a_gap_and_ends_at_once(run):
    """Two keys at a time; the old one is switched off, then taken away (s3 rule 7.3.1)."""

    async def story(web):
        iam = Iam(web)
        old = await iam.make("ann", FULL)
        shown = await iam.do("CreateAccessKey", UserName="ann")
        new = shown.element("AccessKeyId"), shown.element("SecretAccessKey")
        assert (await iam.send("CreateAccessKey", UserName="ann")).code == "LimitExceeded"
        listed = (await iam.do("ListAccessKeys", UserName="ann")).body.decode()
        assert listed.count("<AccessKeyId>") == 2
        assert new[1] not in listed
        for keys in (old, new):
            assert (await web.as_user(*keys).ask("GET", "/box")).status == 200
        named = {"UserName": "ann", "AccessKeyId": old[0]}
        await iam.do("UpdateAccessKey", Status="Inactive", **named)
        assert (await web.as_user(*old).ask("GET", "/box")).code == "InvalidAccessKeyId"
        await iam.do("UpdateAccessKey", Status="Active", **named)
        assert (await web.as_user(*old).ask("GET", "/box")).status == 200
        await iam.do("DeleteAccessKey", **named)
        assert (await web.as_user(*old).ask("GET", "/box")).code == "InvalidAccessKeyId"
        assert (await web.as_user(*new).ask("GET", "/box")).status == 200

    run(story)


def test_users_outlive_the_process(opener, tmp_path):
    """They are in the control store, their secrets sealed with a key beside it."""
    import anyio

    async def story():
        async with opener(tmp_path) as web:
            keys = await Iam(web).make("ann", FULL)
        async with opener(tmp_path) as web:
            assert (await web.as_user(*keys).ask("GET", "/box")).status == 200
        files = [path for path in tmp_path.iterdir() if path.name.startswith("control.sqlite")]
        assert not [path for path in files if keys[1].encode() in path.read_bytes()]

    anyio.run(story)


def test_a_policy_with_versions(run):
    """A text is tried, and taken back, without touching who has it."""

    async def story(web):
        iam = Iam(web)
        created = await iam.do("CreatePolicy", PolicyName="deny", PolicyDocument=ANYTHING)
        policy = {"PolicyArn": created.element("Arn")}
        ann = web.as_user(*await iam.make("ann", created.element("Arn")))
        assert (await ann.ask("GET", "/box")).status == 200
        denies = ANYTHING.replace("Allow", "Deny")
        await iam.do("CreatePolicyVersion", PolicyDocument=denies, SetAsDefault="true", **policy)
        assert (await ann.ask("GET", "/box")).code == "AccessDenied"
        shown = await iam.do("GetPolicyVersion", VersionId="v2", **policy)
        assert unquote(shown.element("Document")) == denies
        assert (await iam.send("DeletePolicyVersion", VersionId="v2", **policy)).status == 409
        await iam.do("SetDefaultPolicyVersion", VersionId="v1", **policy)
        assert (await ann.ask("GET", "/box")).status == 200
        assert (await iam.send("DeletePolicy", **policy)).code == "DeleteConflict"
        await iam.do("DetachUserPolicy", UserName="ann", **policy)
        await iam.do("DeletePolicyVersion", VersionId="v2", **policy)
        await iam.do("DeletePolicy", **policy)
        assert (await iam.send("GetPolicy", **policy)).code == "NoSuchEntity"

    run(story)


@pytest.mark.parametrize(
    ("action", "parameters", "refusal"),
    [
        ("GetUser", {"UserName": "nobody"}, (404, "NoSuchEntity")),
        ("CreateUser", {"UserName": "ann"}, (409, "EntityAlreadyExists")),
        ("CreateUser", {"UserName": "a b"}, (400, "ValidationError")),
        ("CreateUser", {}, (400, "ValidationError")),
        ("DeleteUser", {"UserName": "ann"}, (409, "DeleteConflict")),
        ("ListUsers", {"MaxItems": "0"}, (400, "ValidationError")),
        ("AttachUserPolicy", {"UserName": "ann", "PolicyArn": "readonly"}, (404, "NoSuchEntity")),
        ("AttachUserPolicy", {"UserName": "ann", "PolicyArn": f"{FULL}s"}, (404, "NoSuchEntity")),
        (
            "PutUserPolicy",
            {"UserName": "ann", "PolicyName": "p", "PolicyDocument": "{}"},
            (400, "MalformedPolicyDocument"),
        ),
        (
            "PutUserPolicy",
            {
                "UserName": "ann",
                "PolicyName": "p",
                "PolicyDocument": ANYTHING.replace('"Action": "*"', f'"Action": "s3:{"a" * 2000}"'),
            },
            (409, "LimitExceeded"),
        ),
        ("Fly", {}, (400, "InvalidAction")),
    ],
)
def test_bad_input_is_refused_in_the_words_of_iam(run, action, parameters, refusal):
    """Tools like Terraform act on the code (s3 rule 7.3.1)."""

    async def story(web):
        iam = Iam(web)
        await iam.make("ann")
        answer = await iam.send(action, **parameters)
        assert (answer.status, answer.code) == refusal, answer.body
        assert b"<Type>Sender</Type>" in answer.body

    run(story)


def test_who_may_change_users(run):
    """Accounts their own, users what a policy allows, others nothing (s3 rules 7.1.1, 7.2)."""

    async def story(web):
        iam = Iam(web)
        keys = await iam.make("ann", FULL)
        assert (await Iam(web, keys).send("ListUsers")).code == "AccessDenied"
        shown = await Iam(web, keys, "sts").do("GetCallerIdentity")
        assert shown.element("Arn").endswith(":user/ann")
        await iam.do(
            "AttachUserPolicy", UserName="ann", PolicyArn="arn:aws:iam::aws:policy/IAMFullAccess"
        )
        assert "ann" in (await Iam(web, keys).do("ListUsers")).element("Users")
        other = Iam(web, ("ann-key", "ann-secret-0123"))
        assert (await other.do("ListUsers")).element("Users") == ""
        assert (await Iam(web, None).send("ListUsers")).code == "MissingAuthenticationToken"
        assert (await Iam(web, ("x", "y")).send("ListUsers")).code == "InvalidClientTokenId"
        assert (await Iam(web, (keys[0], "y")).send("ListUsers")).code == "SignatureDoesNotMatch"

    run(story)


def test_refusals_say_which_statement_decided(run):
    """Whoever runs the store is asked why; the client is told no policy, and a busy one does not fill the log."""

    async def story(web):
        ann = web.as_user(*await Iam(web).make("ann", FULL))
        denies = {"Sid": "Frozen", "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject"}
        text = json.dumps({"Statement": [{**denies, "Resource": "arn:aws:s3:::box/*"}]})
        await web.ask("PUT", "/box", [("policy", "")], body=text.encode())
        with structlog.testing.capture_logs() as events:
            for _ in range(3):
                answer = await ann.ask("PUT", "/box/a%01b", body=b"x")
                assert (answer.code, b"Frozen" in answer.body) == ("AccessDenied", False)
            web.clock.at += 60_000
            await ann.ask("PUT", "/box/k", body=b"x")
        told = [event for event in events if event["event"] == "access_refused"]
        assert [(event["times"], event["reason"]) for event in told] == [
            (1, "Resource Policy, box: Frozen"),
            (4, "Resource Policy, box: Frozen"),
        ]
        assert not any("a%01b" in str(event) for event in told)
        web.clock.at += 1  # Denials of the same millisecond have no order.
        nobody = RawCall("GET", "/box/k", (), (("host", HOST),))
        assert (await web.send(nobody)).status == 403
        listed = await Iam(web).do("ListRefusedRequests")
        assert listed.element("PrincipalArn") == "anonymous"
        assert "<Times>4</Times>" in listed.body.decode()
        other = Iam(web, ("ann-key", "ann-secret-0123"))
        assert "<member>" not in (await other.do("ListRefusedRequests")).body.decode()

    run(story)


def request_for(row, bucket="/box"):
    """Return method, path, query and headers of a request for an operation."""
    path = f"{bucket}/k" if row.scope is Scope.OBJECT else bucket
    query = [*((flag, "") for flag in row.flags), *row.values, *((n, "1") for n in row.query)]
    return row.method, path, query, [(name, f"{bucket}/k") for name in row.headers]


JUDGED = [
    row
    for row in OPERATIONS
    if row.access not in {Access.PUBLIC, Access.ACCOUNT} and not row.is_signed_in_form
]
"""Operations that somebody can be refused."""


def test_every_operation_is_refused_to_whom_it_is_not_for(run):
    """No right, another account, no key, a wrong one, one that was taken away, and a session that is over."""

    async def story(web):
        iam = Iam(web)
        poor, gone, late = [await iam.make(name) for name in ("poor", "gone", "late")]
        for name in ("gone", "late"):
            await iam.do("AttachUserPolicy", UserName=name, PolicyArn=FULL)
        await iam.do("DeleteAccessKey", UserName="gone", AccessKeyId=gone[0])
        given = await Iam(web, late, "sts").do("GetSessionToken", DurationSeconds="900")
        session, token = (
            Session(web, given),
            ("x-amz-security-token", given.element("SessionToken")),
        )
        web.clock.at += HOUR_MS
        callers = [
            ("AccessDenied", web.as_user(*poor), ()),
            ("AccessDenied", web.as_user("ann-key", "ann-secret-0123"), ()),
            ("InvalidAccessKeyId", web.as_user(*gone), ()),
            ("SignatureDoesNotMatch", web.as_user(late[0], "wrong"), ()),
            ("ExpiredToken", web.as_user(*session.keys), (token,)),
        ]
        await web.ask("PUT", "/box/k", body=b"x")
        for row in JUDGED:
            method, path, query, headers = request_for(row)
            for code, caller, more in callers:
                answer = await caller.ask(method, path, query, [*headers, *more])
                status = 400 if code == "ExpiredToken" else 403
                expected = "" if method == "HEAD" else code
                assert (answer.status, answer.code) == (status, expected), row.name
            unsigned = (("host", HOST), ("content-length", "0"), *headers)
            answer = await web.send(RawCall(method, path, tuple(query), unsigned))
            assert answer.status == 403, row.name
        assert (await web.ask("GET", "/box/k")).body == b"x"

    run(story)


def test_every_operation_is_for_whom_it_is(run):
    """Root and a user with all rights of S3 get whatever the operation says, and no refusal."""

    async def story(web):
        rich = web.as_user(*await Iam(web).make("rich", FULL))
        for caller in (web, rich):
            for row in JUDGED:
                await web.ask("PUT", "/own")
                await web.ask("PUT", "/own/k", body=b"x")
                answer = await caller.ask(*request_for(row, "/own"))
                is_other = caller is rich and not row.action.startswith("s3:")
                assert (answer.status == 403) is is_other, (row.name, answer.body)

    run(story)


# --- temporary credentials ----------------------------------------------------------------------------------------

HOUR_MS = 3_600_000
READS = json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:Get*", "Resource": "*"}})


def trust(principal):
    statement = {"Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRole"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def test_a_session_has_the_rights_of_its_holder_for_a_while(run):
    """Until it expires, or the key that it came from is gone (s3 rules 2.2.16, 7.4.5)."""

    async def story(web):
        iam = Iam(web)
        await web.ask("PUT", "/box/k", body=b"hello")
        keys = await iam.make("ann", FULL)
        sts = Iam(web, keys, "sts")
        session = Session(web, await sts.do("GetSessionToken", DurationSeconds="3600"))
        other = Session(web, await sts.do("GetSessionToken"))
        assert (await session.ask("GET", "/box/k")).body == b"hello"
        assert (await session.ask("GET", "/box/k", token=other.token)).code == "InvalidToken"
        assert (await session.ask("GET", "/box/k", token="x")).code == "InvalidToken"
        assert (await web.as_user(*session.keys).ask("GET", "/box/k")).code == "InvalidAccessKeyId"
        url = web.as_user(*session.keys).presigned(
            "GET", "/box/k", [("X-Amz-Security-Token", session.token)], expires_s=7 * 24 * 3600
        )
        assert (await web.send(url)).body == b"hello"
        web.clock.at += HOUR_MS
        assert (await web.send(url)).code == "ExpiredToken"
        assert (await session.ask("GET", "/box/k")).code == "ExpiredToken"
        assert (await other.ask("GET", "/box/k")).status == 200
        await iam.do("DeleteAccessKey", UserName="ann", AccessKeyId=keys[0])
        assert (await other.ask("GET", "/box/k")).code == "InvalidAccessKeyId"

    run(story)


def test_a_session_policy_narrows_and_never_widens(run):
    """What other stores call AssumeRole: the caller's own rights, less what the policy leaves out (s3 rule 7.2.1)."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=b"hello")
        session = Session(web, await Iam(web, service="sts").do("AssumeRole", Policy=READS))
        assert (await session.ask("GET", "/box/k")).body == b"hello"
        assert (await session.ask("PUT", "/box/k")).code == "AccessDenied"
        writer = await Iam(web).make("writer", "arn:aws:iam::aws:policy/writeonly")
        wide = Session(web, await Iam(web, writer, "sts").do("AssumeRole", Policy=ANYTHING))
        assert (await wide.ask("GET", "/box/k")).code == "AccessDenied"
        assert (await wide.ask("PUT", "/box/k")).status == 200
        long = READS + " " * 2048
        refused = await Iam(web, service="sts").send("AssumeRole", Policy=long)
        assert refused.code == "PackedPolicyTooLarge"

    run(story)


def test_a_role_is_taken_by_those_whom_it_trusts(run):
    """Both sides say so, unless the role names the very user (s3 rule 7.4.2)."""

    async def story(web):
        iam = Iam(web)
        keys = await iam.make("ann")
        sts = Iam(web, keys, "sts")
        account = (await sts.do("GetCallerIdentity")).element("Account")
        created = await iam.do(
            "CreateRole", RoleName="reader", AssumeRolePolicyDocument=trust({"AWS": account})
        )
        await iam.do("PutRolePolicy", RoleName="reader", PolicyName="p", PolicyDocument=READS)
        role = {"RoleArn": created.element("Arn"), "RoleSessionName": "job"}
        assert (await sts.send("AssumeRole", **role)).code == "AccessDenied"
        taking = ANYTHING.replace('"Action": "*"', '"Action": "sts:AssumeRole"')
        await iam.do("PutUserPolicy", UserName="ann", PolicyName="p", PolicyDocument=taking)
        taken = await sts.do("AssumeRole", **role)
        assert taken.element("Arn") == f"arn:aws:sts::{account}:assumed-role/reader/job"
        session = Session(web, taken)
        known = await Iam(web, (*session.keys, session.token), "sts").do("GetCallerIdentity")
        assert known.element("Arn") == taken.element("Arn")
        await web.ask("PUT", "/box/k", body=b"hello")
        assert (await session.ask("GET", "/box/k")).body == b"hello"
        assert (await session.ask("DELETE", "/box/k")).code == "AccessDenied"
        await iam.do("DeleteUserPolicy", UserName="ann", PolicyName="p")
        named = trust({"AWS": f"arn:aws:iam::{account}:user/ann"})
        await iam.do("UpdateAssumeRolePolicy", RoleName="reader", PolicyDocument=named)
        assert (await sts.do("AssumeRole", **role)).status == 200
        bad = await iam.send("UpdateAssumeRolePolicy", RoleName="reader", PolicyDocument=ANYTHING)
        assert bad.code == "MalformedPolicyDocument"
        assert (await iam.send("DeleteRole", RoleName="reader")).code == "DeleteConflict"
        await iam.do("DeleteRolePolicy", RoleName="reader", PolicyName="p")
        assert (await session.ask("GET", "/box/k")).code == "AccessDenied"
        await iam.do("DeleteRole", RoleName="reader")
        assert (await session.ask("GET", "/box/k")).code == "InvalidAccessKeyId"

    run(story)


def test_a_decision_is_explained(run):
    """People ask why something was refused, and by which statement."""

    async def story(web):
        iam = Iam(web)
        await iam.make("ann", FULL)
        account = (await Iam(web, service="sts").do("GetCallerIdentity")).element("Account")

        async def explain(action, resource, name="ann"):
            asked = {
                "PolicySourceArn": f"arn:aws:iam::{account}:user/{name}",
                "ActionNames.member.1": action,
                "ResourceArns.member.1": f"arn:aws:s3:::{resource}",
            }
            answer = await iam.do("SimulatePrincipalPolicy", **asked)
            return answer.element("EvalDecision"), answer.element("SourcePolicyId")

        assert await explain("s3:GetObject", "box/k") == ("allowed", f"{FULL}: Statement[0]")
        assert await explain("iam:ListUsers", "box/k") == ("implicitDeny", "")
        denies = {"Sid": "shut", "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject"}
        text = json.dumps({"Statement": {**denies, "Resource": "arn:aws:s3:::box/*"}}).encode()
        assert (await web.ask("PUT", "/box", [("policy", "")], body=text)).status == 204
        assert await explain("s3:GetObject", "box/k") == ("explicitDeny", "box: shut")
        assert await explain("s3:GetObject", "box/k", "root") == ("explicitDeny", "box: shut")
        assert await explain("s3:PutObject", "box/k", "root") == ("allowed", "")
        made = await iam.do("CreateAccount", AccountName="paper")
        assert await explain("s3:PutObject", "box/k", "paper") == ("implicitDeny", "")
        paper = Iam(web, (made.element("AccessKeyId"), made.element("SecretAccessKey")))
        await paper.make("eve", FULL)
        account = made.element("Id")
        assert await explain("s3:ListAllMyBuckets", "", "eve") == (
            "allowed",
            f"{FULL}: Statement[0]",
        )

    run(story)
