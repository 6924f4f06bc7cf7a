"""Every operation of IAM, STS, the admin API, zip, search and share links, by callers that must not reach root's account.

`tests/unit/s3/test_access_matrix.py` has the same table for S3. The rows here come from the node's own OpenAPI document, so a new
operation is covered without an edit.
"""

from __future__ import annotations

from urllib.parse import urlencode

import pytest

from objstore.iam.authorization.resources import RESOLVERS
from tests.kit.clients.actor import S3, Actor, allow, deny, policy
from tests.kit.clients.browser import ANN, Browser

TENANT = tuple(ANN.values())
ELSEWHERE = policy(allow("*", [f"{S3}other", f"{S3}other/*"]))
SIZE = 4321
ABOUT_THE_CALLER = {
    "GET restores",
    *(
        "GET buckets",
        "GET warehouses",
        "POST may",
        "GET shares",
        "DELETE shares/{id}",
        "GET policy-warnings",
        "GET feature-level",
    ),
    *("POST may-iam", "GET access-keys/options", "GET bucket-permissions"),
    *("POST sts/GetCallerIdentity", "POST sts/GetSessionToken"),
}
"""Anyone may call these; they only show what the caller may see."""
ON_KEYS = {"GET access-keys", *(f"{one} service-accounts" for one in ("POST", "PUT", "DELETE"))}


async def without_policy(root):
    return await root.user("eve")


async def denied_everything(root):
    return await root.user("eve", allow("*"), deny("*"))


async def beyond_boundary(root):
    made = await root.do("iam/CreatePolicy", PolicyName="edge", PolicyDocument=ELSEWHERE)
    return await root.user("eve", allow("*"), PermissionsBoundary=made["Policy"]["Arn"])


async def scoped_root(root):
    return await root.session(Policy=ELSEWHERE)


async def scoped_administrator(root):
    admin = await root.user("eve", allow("*"))
    named = {"AWS": await root.arn("user/eve")}
    await root.put_bucket_policy(allow("s3:*", [f"{S3}box", f"{S3}box/*"], Principal=named))
    return await admin.session(Policy=ELSEWHERE)


async def scoped_role(root):
    return await root.session(RoleArn=await root.role("wide", allow("*")), Policy=ELSEWHERE)


async def other_tenant(root):
    return Actor(root.web, TENANT)


async def other_tenants_administrator(root):
    return await Actor(root.web, TENANT).user("eve", allow("*"))


INSIDERS = [without_policy, denied_everything, beyond_boundary]
INSIDERS += [scoped_root, scoped_administrator, scoped_role]
TENANTS = [other_tenant, other_tenants_administrator]


async def prepared(web):
    """Give root's account one of everything; return root, and parameters that name these things."""
    root, text = Actor(web), policy(allow("s3:GetObject"))
    await root.s3("PUT", "/box/secret", body=bytes(SIZE))
    victim = await root.user("victim", allow("s3:*"), Path="/hidden/")
    await root.do("iam/CreateGroup", GroupName="victim", Path="/hidden/")
    made = await root.do("iam/CreatePolicy", PolicyName="victim", PolicyDocument=text)
    link = (await root.api("POST", "shares", {"bucket": "box", "key": "secret"}))[1]
    window = (await root.api("PUT", "restore-window", {"bucket": "box", "seconds": 3600}))[1]
    dry_run = {"bucket": "box", "at": window["earliest"], "dry_run": True}
    restore = (await root.api("POST", "restores", dry_run))[1]
    await root.api("POST", "buckets/box/snapshots", {"name": "victim"})
    return root, {
        **dict.fromkeys(
            ("UserName", "GroupName", "RoleName", "PolicyName", "AccountName"), "victim"
        ),
        "RoleArn": await root.role("victim", allow("*"), Path="/hidden/"),
        "RoleSessionName": "job",
        "PolicyArn": made["Policy"]["Arn"],
        "PolicyDocument": text,
        "PolicySourceArn": await root.arn("user/victim"),
        "ActionNames": ["s3:GetObject"],
        "AccessKeyId": victim.keys[0],
        "id": link["id"],
        "service_account": (await root.do("service-accounts", user="victim"))["access_key"],
        "restore": restore["id"],
    }


async def call_everything(root, caller, named):
    """Return status and body of every operation of the admin API."""
    answers = {}
    target = {"bucket": "box", "key": "secret"}
    documents = {"shares": target, "may": {"questions": [{"action": "s3:GetObject", **target}]}}
    documents["sts/AssumeRole"] = {name: named[name] for name in ("RoleArn", "RoleSessionName")}
    documents["may-iam"] = {"questions": [{"action": "ListUsers"}]}
    documents["lifecycle-preview"] = {"bucket": "box"}
    queries = {"explain": target, "search": {"bucket": "box"}, "bucket-access": {"bucket": "box"}}
    queries |= {name: {"bucket": "box"} for name in ("access-log", "inventories", "deleted-keys")}
    queries |= {name: {"bucket": "box"} for name in ("restores", "restores/{id}", "restore-window")}
    queries["bucket-permissions"] = {"bucket": "box"}
    queries["access-keys"] = queries["access-keys/options"] = {"user": "victim"}
    queries["service-accounts"] = {"access_key": named["service_account"]}
    documents["POST service-accounts"] = {"user": "victim"}
    documents["service-accounts"] = queries["service-accounts"] | {"status": "inactive"}
    queries["warehouses/{bucket}/table"] = {"namespace": "a", "name": "b"}
    documents["warehouses/{bucket}/rollback"] = {"namespace": "a", "name": "b", "snapshot": "c"}
    documents["restores"] = {"bucket": "box", "at": "2020-01-01T00:00:00Z"}
    documents["restore-window"] = {"bucket": "box", "seconds": 0}
    documents["inventories/run"] = {"bucket": "box", "id": "daily"}
    documents["buckets/{bucket}/snapshot-schedules/{name}"] = {"every_seconds": 60, "keep": 1}
    for path, methods in (await root.api("GET", "openapi.json"))[1]["paths"].items():
        name = path.strip("/")
        for method in map(str.upper, methods):
            document = named if name.startswith("iam/") else documents.get(name, {})
            document = documents.get(f"{method} {name}", document)
            answers[f"{method} {name}"] = await caller.api(
                method,
                name.format(
                    id=named["restore" if "restores" in name else "id"],
                    bucket="box",
                    name="objstore-default",
                    snapshot="victim",
                ),
                document if method in {"POST", "PUT"} else None,
                **(queries.get(name, {}) if method in {"GET", "DELETE"} else {}),
            )
    return answers


async def state(root):
    """Return what root sees of its account."""
    named = {"UserName": "victim", "GroupName": "victim", "RoleName": "victim"}
    reads = [name for name in RESOLVERS if name.startswith(("List", "Get"))]
    reads.remove("ListRefusedRequests")
    found = [await root.api("POST", f"iam/{name}", named) for name in reads]
    keys = await root.api("GET", "access-keys", user="victim")
    return found, keys, await root.api("GET", "shares")


def assert_reveals_nothing(answers, named):
    for operation, (_, body) in answers.items():
        text = str(body).replace(named["RoleArn"], "")
        assert not [
            word for word in (str(SIZE) + ",", "/hidden/", "X-Amz-Signature") if word in text
        ], operation
    assert answers["GET restores"][1] == {"restores": []}
    assert answers["POST may"][1] == {"answers": [False]}
    assert answers["DELETE shares/{id}"][0] == 404


@pytest.mark.parametrize("kind", INSIDERS)
def test_a_caller_without_the_permission_is_denied_every_operation(run, kind):
    """One operation with a check of its own is enough to leak or change an account."""

    async def story(web):
        root, named = await prepared(web)
        caller = await kind(root)
        before = await state(root)
        answers = await call_everything(root, caller, named)
        allowed = {name for name, (status, _) in answers.items() if status != 403}
        assert allowed <= ABOUT_THE_CALLER
        assert_reveals_nothing(answers, named)
        forms = {key: value for key, value in named.items() if isinstance(value, str)}
        for action in RESOLVERS:
            assert (await caller.iam.send(action, **forms)).status == 403, action
        assert await state(root) == before

    run(story)


@pytest.mark.parametrize("kind", TENANTS)
def test_another_tenant_only_reaches_its_own_account(run, kind):
    """A tenant may call all of IAM, with names and ARNs of root's account in the request."""

    async def story(web):
        root, named = await prepared(web)
        caller = await kind(root)
        before = await state(root)
        answers = await call_everything(root, caller, named)
        allowed = {name for name, (status, _) in answers.items() if status != 403}
        assert {name for name in allowed if "iam/" not in name} <= ABOUT_THE_CALLER | ON_KEYS
        assert {answers[name][0] for name in ON_KEYS} == {404}
        assert_reveals_nothing(answers, named)
        assert await state(root) == before

    run(story)


def test_every_iam_action_has_a_resource(run):
    """An action without a row cannot be called, and a row without an action is dead."""

    async def story(web):
        paths = (await Actor(web).api("GET", "openapi.json"))[1]["paths"]
        assert {path for path in paths if "/iam/" in path} == {f"/iam/{name}" for name in RESOLVERS}

    run(story)


@pytest.mark.parametrize("kind", [without_policy, beyond_boundary, *TENANTS])
def test_a_denied_download_looks_the_same_whether_the_object_exists(run, kind):
    """The length of a zip response is the size of its objects."""

    async def story(web):
        root, _ = await prepared(web)
        caller, browser = await kind(root), Browser(web)
        token = (await browser.sign_in(dict(zip(ANN, caller.keys, strict=True))))["token"]
        form = (("content-type", "application/x-www-form-urlencoded"), ("origin", "null"))
        seen = []
        for key in ("secret", "absent"):
            body = urlencode({"token": token, "bucket": "box", "key": key}).encode()
            answers = [
                await browser.ask("POST", "/zip", headers=form, body=body),
                await browser.ask("GET", f"/view/box/{key}"),
                await browser.ask("GET", f"/s3/box/{key}"),
                await browser.ask("POST", "/api/v1/shares", body={"bucket": "box", "key": key}),
            ]
            seen.append([(answer.status, len(answer.body)) for answer in answers])
        assert seen[0] == seen[1]
        assert {status for status, _ in seen[0]} == {403}

    run(story)


def test_explaining_another_tenants_object_needs_its_permission(run):
    """An administrator of root's account is not root: the answer has the object's size."""

    async def story(web):
        root, tenant = Actor(web), Actor(web, TENANT)
        await tenant.s3("PUT", "/theirs")
        await tenant.s3("PUT", "/theirs/a")
        admin = await root.user("admin", allow("*"))
        for caller, expected in ((admin, 403), (root, 200)):
            assert (await caller.api("GET", "explain", bucket="theirs", key="a"))[0] == expected

    run(story)


def test_links_work_in_a_bucket_with_acls(run):
    """There the decision needs the object's owner, which the admin API has to look up as S3 does."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/site", headers=[("x-amz-object-ownership", "ObjectWriter")])
        await root.s3("PUT", "/site/logo")
        target = {"bucket": "site", "key": "logo"}
        assert (await root.api("POST", "shares", target))[0] == 200
        asked = {"questions": [{"action": "s3:GetObject", **target}]}
        assert (await root.api("POST", "may", asked))[1] == {"answers": [True]}

    run(story)
