"""Filters and pagination of IAM list actions."""

from __future__ import annotations

import json

from tests.kit.clients.browser import Browser

DOCUMENT = json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}})
TRUST = json.dumps({"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": "*"}})
READONLY = "arn:aws:iam::aws:policy/readonly"


class Client:
    """Calls IAM as root through the admin API."""

    def __init__(self, web):
        self.browser = Browser(web)

    async def send(self, action, **parameters):
        if not self.browser.cookies:
            await self.browser.sign_in()
        return await self.browser.api("POST", f"iam/{action}", parameters)

    async def do(self, action, **parameters):
        status, answer = await self.send(action, **parameters)
        assert status == 200, answer
        return answer

    async def policy(self, name, path="/"):
        made = await self.do("CreatePolicy", PolicyName=name, Path=path, PolicyDocument=DOCUMENT)
        return made["Policy"]["Arn"]

    async def rows(self, action, **parameters):
        """Return all rows, fetched one per page, after checking them against a single page."""
        rows, marker = [], {}
        while True:
            page = await self.do(action, MaxItems=1, **marker, **parameters)
            assert len(rows_of(page)) <= 1
            rows += rows_of(page)
            if not page["IsTruncated"]:
                break
            marker = {"Marker": page["Marker"]}
        whole = rows_of(await self.do(action, **parameters))
        assert sorted(map(str, rows)) == sorted(map(str, whole))
        return rows

    async def names(self, action, **parameters):
        rows = await self.rows(action, **parameters)
        return [value for row in rows for key, value in row.items() if key.endswith("Name")]


def rows_of(page):
    return [row for rows in page.values() if isinstance(rows, list) for row in rows]


def test_pages_lose_nothing_between_equal_names(run):
    """A page that ends between two names that are equal, or differ only in case, must not skip the second."""

    async def story(web):
        iam = Client(web)
        arn = await iam.policy("readonly")
        await iam.policy("ReadWrite")
        names = await iam.names("ListPolicies")
        assert names[-5:] == ["readonly", "readonly", "readwrite", "ReadWrite", "writeonly"]
        await iam.do("CreateUser", UserName="ann")
        for name in ("logs", "Logs"):
            await iam.do("PutUserPolicy", UserName="ann", PolicyName=name, PolicyDocument=DOCUMENT)
            await iam.do("TagPolicy", PolicyArn=arn, Tags=[{"Key": name, "Value": ""}])
        assert await iam.rows("ListUserPolicies", UserName="ann") == ["Logs", "logs"]
        assert len(await iam.rows("ListPolicyTags", PolicyArn=arn)) == 2

    run(story)


def test_policy_filters(run):
    """A cleanup script deletes whatever a filtered listing returns."""

    async def story(web):
        iam = Client(web)
        await iam.policy("unused", "/ci/")
        attached, boundary = await iam.policy("attached", "/ci/x/"), await iam.policy("boundary")
        await iam.do("CreateUser", UserName="ann", PermissionsBoundary=boundary)
        for arn in (attached, READONLY):
            await iam.do("AttachUserPolicy", UserName="ann", PolicyArn=arn)
        for filters, expected in (
            ({"PathPrefix": "/ci/"}, ["attached", "unused"]),
            ({"OnlyAttached": True}, ["attached", "boundary", "readonly"]),
            ({"OnlyAttached": True, "Scope": "AWS"}, ["readonly"]),
            ({"OnlyAttached": False, "Scope": "Local"}, ["attached", "boundary", "unused"]),
            ({"PolicyUsageFilter": "PermissionsPolicy"}, ["attached", "readonly"]),
            ({"PolicyUsageFilter": "PermissionsBoundary"}, ["boundary"]),
        ):
            assert await iam.names("ListPolicies", **filters) == expected, filters
        below = await iam.names("ListAttachedUserPolicies", UserName="ann", PathPrefix="/ci/")
        assert below == ["attached"]
        for name in ("Scope", "OnlyAttached", "PolicyUsageFilter", "PathPrefix"):
            assert (await iam.send("ListPolicies", **{name: "typo"}))[0] == 400

    run(story)


def test_entities_and_versions_of_a_policy(run):
    """A user, a group and a role may share a name, and one page limit covers all three lists."""

    async def story(web):
        iam = Client(web)
        arn = await iam.policy("shared")
        await iam.do("CreateUser", UserName="limited", PermissionsBoundary=arn)
        await iam.do("CreateUser", UserName="ops", Path="/staff/")
        await iam.do("CreateGroup", GroupName="ops")
        await iam.do("CreateRole", RoleName="ops", AssumeRolePolicyDocument=TRUST)
        for kind in ("User", "Group", "Role"):
            await iam.do(f"Attach{kind}Policy", PolicyArn=arn, **{f"{kind}Name": "ops"})
        for filters, expected in (
            ({}, ["ops", "ops", "limited", "ops"]),
            ({"EntityFilter": "User"}, ["limited", "ops"]),
            ({"PathPrefix": "/staff/"}, ["ops"]),
            ({"PolicyUsageFilter": "PermissionsPolicy"}, ["ops"] * 3),
            ({"PolicyUsageFilter": "PermissionsBoundary"}, ["limited"]),
        ):
            assert await iam.names("ListEntitiesForPolicy", PolicyArn=arn, **filters) == expected
        assert (await iam.send("ListEntitiesForPolicy", PolicyArn=f"{arn}x"))[0] == 404
        await iam.do("CreatePolicyVersion", PolicyArn=arn, PolicyDocument=DOCUMENT)
        versions = await iam.rows("ListPolicyVersions", PolicyArn=arn)
        assert [one["VersionId"] for one in versions] == ["v2", "v1"]
        assert len(await iam.rows("ListPolicyVersions", PolicyArn=READONLY)) == 1

    run(story)
