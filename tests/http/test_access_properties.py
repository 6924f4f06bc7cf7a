"""Random identities, policies, sessions and revocations on a whole node, compared with a small model.

OBJSTORE_SEED=1000 OBJSTORE_ACCESS_WORLDS=500 .venv/bin/python -m pytest tests/http/test_access_properties.py
"""

from __future__ import annotations

import json
import os
import random
from collections import Counter
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from tests.kit.clients.actor import S3, Actor, allow, deny, open_link, policy
from tests.kit.clients.browser import Browser

FIRST = int(os.environ.get("OBJSTORE_SEED", "0"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("OBJSTORE_ACCESS_WORLDS", "12")))
KEYS = ("a/1", "a/2", "b/1")
METHODS = {"s3:GetObject": "GET", "s3:PutObject": "PUT"}
STS = allow("sts:AssumeRole")


def statements(draw):
    return [
        draw.choice([allow, allow, allow, allow, deny])(
            draw.choice([*METHODS, "s3:*"]),
            f"{S3}box/{draw.choice(['*', '*', 'a/*', 'b/*', '?/1'])}",
        )
        for _ in range(draw.randint(1, 2))
    ]


def says(effect, policy_statements, action, key):
    return any(
        one["Effect"] == effect
        and fnmatchcase(action, one["Action"])
        and fnmatchcase(f"{S3}box/{key}", one["Resource"])
        for one in policy_statements or ()
    )


@dataclass
class Holder:
    """Credentials, and what the model knows about them."""

    actor: Actor
    arn: str
    own: list | None
    """Identity policy; None for root."""
    depends_on: set
    boundary: list | None = None
    session: list | None = None
    is_temporary: bool = False

    def may(self, bucket_policy, action, key):
        named = [one for one in bucket_policy if one["Principal"]["AWS"] in ("*", self.arn)]
        everything = (self.own, self.boundary, self.session, named)
        if any(says("Deny", one, action, key) for one in everything):
            return False
        if self.session is not None and not says("Allow", self.session, action, key):
            return False
        direct = [one for one in named if one["Principal"]["AWS"] == self.arn]
        if ":user/" in self.arn and self.session is None and says("Allow", direct, action, key):
            return True
        is_within = self.boundary is None or says("Allow", self.boundary, action, key)
        return is_within and (self.own is None or says("Allow", self.own + named, action, key))


@dataclass
class World:
    """One random set of identities and sessions."""

    root: Actor
    draw: random.Random
    name: str
    holders: list = field(default_factory=list)
    roles: dict = field(default_factory=dict)
    derived: list = field(default_factory=list)
    """Share links and console sessions: what they depend on, and how to try them."""
    revoked: set = field(default_factory=set)
    bucket_policy: list = field(default_factory=list)

    async def managed(self, name, policy_statements):
        made = await self.root.do(
            "iam/CreatePolicy", PolicyName=name, PolicyDocument=policy(*policy_statements)
        )
        return made["Policy"]["Arn"]

    async def populate(self):
        root, draw = self.root, self.draw
        self.holders.append(Holder(root, await root.arn("root"), None, set()))
        for number in range(2):
            name, own, more = f"{self.name}u{number}", statements(draw), {}
            boundary = statements(draw) if draw.random() < 0.3 else None
            if boundary:
                more["PermissionsBoundary"] = await self.managed(name, [*boundary, STS])
            actor = await root.user(name, *own, STS, **more)
            arn, key = await root.arn(f"user/{name}"), ("key", name, actor.keys[0])
            self.holders.append(Holder(actor, arn, own, {key}, boundary))
            own = statements(draw)
            self.roles[await root.role(f"{self.name}r{number}", *own, STS)] = own
        names = ["*", *self.roles, *(holder.arn for holder in self.holders[1:])]
        self.bucket_policy = [
            one | {"Principal": {"AWS": draw.choice(names)}}
            for one in statements(draw) + statements(draw)
        ]
        await root.put_bucket_policy(*self.bucket_policy)

    async def add_session(self):
        draw, parent = self.draw, self.draw.choice(self.holders)
        asked, limit, depends_on = {}, None, set(parent.depends_on)
        if draw.random() < 0.7:
            limit = statements(draw)
            if draw.random() < 0.6:
                asked["Policy"] = policy(*limit, STS)
            else:
                arn = await self.managed(f"{self.name}p{len(self.holders)}", [*limit, STS])
                asked["PolicyArns"] = [{"arn": arn}]
                depends_on.add(("policy", arn, ""))
        if parent.is_temporary or draw.random() < 0.4:
            arn, own = draw.choice(list(self.roles.items()))
            actor = await parent.actor.session(RoleArn=arn, **asked)
            holder = Holder(actor, arn, own, depends_on | {("role", arn, "")})
        else:
            actor = await parent.actor.session(
                "AssumeRole" if asked else "GetSessionToken", **asked
            )
            holder = Holder(actor, parent.arn, parent.own, depends_on, parent.boundary)
        holder.session, holder.is_temporary = limit, True
        self.holders.append(holder)

    async def add_links_and_console_sessions(self):
        web = self.root.web
        for holder in self.holders:
            asked = {"bucket": "box", "key": self.draw.choice(KEYS)}
            status, link = await holder.actor.api("POST", "shares", asked)
            if status == 200:
                assert holder.may(self.bucket_policy, "s3:GetObject", asked["key"])
                self.derived.append((holder, lambda url=link["url"]: open_link(web, url)))
            if holder.is_temporary:
                assert (await holder.actor.api("GET", "shares"))[1] == {"shares": []}
                continue
            browser = Browser(web)
            await browser.sign_in(
                dict(zip(("access_key", "secret_key"), holder.actor.keys, strict=True))
            )
            self.derived.append((holder, lambda tab=browser: tab.ask("GET", "/api/v1/shares")))

    async def revoke_one(self):
        """Revoke something, and bring back its name: that must not revive what depended on it."""
        root = self.root
        left = sorted(set().union(*(one.depends_on for one in self.holders)) - self.revoked)
        kind, name, key = chosen = self.draw.choice(left)
        self.revoked.add(chosen)
        if kind == "key" and self.draw.random() < 0.5:
            await root.do("iam/DeleteAccessKey", UserName=name, AccessKeyId=key)
        elif kind == "key":
            for status in ("Inactive", "Active"):
                await root.do("iam/UpdateAccessKey", UserName=name, AccessKeyId=key, Status=status)
        elif kind == "role":
            name = name.rpartition("/")[2]
            await root.do("iam/DeleteRolePolicy", RoleName=name, PolicyName="own")
            await root.do("iam/DeleteRole", RoleName=name)
            await root.role(name, allow("*"))
        else:
            await root.do("iam/DeletePolicy", PolicyArn=name)
            await self.managed(name.rpartition("/")[2], [allow("*")])

    async def compare(self, seen):
        for holder in self.holders:
            has_ended = bool(holder.depends_on & self.revoked)
            if has_ended and not holder.is_temporary:
                continue  # the key itself may be active again
            for action, method in METHODS.items():
                for key in KEYS:
                    expected = not has_ended and holder.may(self.bucket_policy, action, key)
                    status = (await holder.actor.s3(method, f"/box/{key}")).status
                    assert status == (200 if expected else 403), (self.name, holder, action, key)
                    seen[holder.is_temporary, has_ended, expected] += 1
        for holder, attempt in self.derived:
            has_ended = bool(holder.depends_on & self.revoked)
            assert ((await attempt()).status != 200) == has_ended, (self.name, holder)
            seen["derived", has_ended] += 1


def test_a_session_never_exceeds_or_outlives_what_it_came_from(run):
    """Scoped credentials are given to customers, and revocation is the answer to a leak."""
    seen = Counter()

    async def story(web):
        root = Actor(web)
        for key in KEYS:
            await root.s3("PUT", f"/box/{key}")
        for seed in SEEDS:
            world = World(root, random.Random(seed), f"seed{seed}")
            await world.populate()
            for _ in range(6):
                await world.add_session()
            await world.add_links_and_console_sessions()
            await world.compare(seen)
            for _ in range(2):
                await world.revoke_one()
                await world.compare(seen)

    run(story)
    assert len(seen) == 7, seen  # every kind of outcome occurred


PATHS = ("/", "/web/", "/finance/")
KINDS = ("User", "Group", "Role")
CHANGES = [
    *(f"{verb}{kind}Policy" for verb in ("Put", "Attach") for kind in KINDS),
    *("CreateUser", "CreateGroup", "UpdateUser", "UpdateGroup", "TagUser", "TagRole"),
    *("PutUserPermissionsBoundary", "PutRolePermissionsBoundary", "UpdateRole", "DeleteGroup"),
]


async def entities(owner):
    """Return every user, group and role of an account with its policies, by ARN without the account."""
    found = {}
    for kind in KINDS:
        for one in (await owner.do(f"iam/List{kind}s", MaxItems=1000))[f"{kind}s"]:
            named = {f"{kind}Name": one[f"{kind}Name"]}
            calls = (f"Get{kind}", f"List{kind}Policies", f"ListAttached{kind}Policies")
            state = [await owner.do(f"iam/{call}", **named) for call in calls]
            found[one["Arn"].rpartition(":")[2]] = json.dumps(state)
    return found


def request_with_decoys(draw, number):
    """Return parameters for any of the actions, of which each reads only some."""
    names = ["one", "two", "TWO", "six", "ten"]
    sent = {
        **{f"{kind}Name": draw.choice(names) for kind in KINDS},
        "PolicyName": f"p{number}",
        "PolicyDocument": policy(allow("s3:GetObject")),
        "PolicyArn": f"arn:aws:iam::aws:policy/{draw.choice(['readonly', 'writeonly'])}",
        "Description": f"changed {number}",
    }
    optional = {
        "Path": draw.choice(PATHS),
        "NewPath": draw.choice(PATHS),
        "NewUserName": draw.choice(names),
        "NewGroupName": draw.choice(names),
        "PermissionsBoundary": "arn:aws:iam::aws:policy/readonly",
        "Tags.member.1.Key": f"tag{number}",
    }
    return sent | {name: value for name, value in optional.items() if draw.random() < 0.6}


def test_only_authorized_resources_change_whatever_else_a_request_names(run):
    """A delegated administrator must not reach other paths through extra parameters, case or renames."""
    seen = Counter()

    async def story(web):
        root = Actor(web)
        for seed in SEEDS:
            draw = random.Random(seed)
            tenant = (await root.do("iam/CreateAccount", AccountName=f"seed{seed}"))["AccessKey"]
            owner = Actor(web, (tenant["AccessKeyId"], tenant["SecretAccessKey"]))
            for name in ("one", "two", "six"):
                await owner.do("iam/CreateUser", UserName=name, Path=draw.choice(PATHS))
                await owner.do("iam/CreateGroup", GroupName=name, Path=draw.choice(PATHS))
                await owner.role(name, allow("s3:GetObject"), Path=draw.choice(PATHS))
            patterns = [
                f"{kind.lower()}{draw.choice(['/web/*', '/*two', '/*/*'])}" for kind in KINDS
            ]
            rule = allow("iam:*", [await owner.arn(pattern) for pattern in patterns])
            lead = draw.choice(
                [await owner.user("lead", rule), await owner.session(Policy=policy(rule))]
            )
            before = await entities(owner)
            for number in range(10):
                action, sent = draw.choice(CHANGES), request_with_decoys(draw, number)
                if draw.random() < 0.5:
                    status = (await lead.iam.send(action, **sent)).status
                else:
                    status, _ = await lead.api("POST", f"iam/{action}", sent)
                after = await entities(owner)
                changed = {arn for arn in before | after if before.get(arn) != after.get(arn)}
                outside = [arn for arn in changed if not any(fnmatchcase(arn, p) for p in patterns)]
                assert not outside, (seed, action, sent)
                assert status == 200 or (status < 500 and not changed), (seed, action, sent)
                seen["changed" if changed else status] += 1
                before = after

    run(story)
    assert seen["changed"], seen
    assert seen[403], seen


def test_a_mistyped_role_arn_never_issues_credentials(run):
    """The fallback for a request without a role is the caller's own permissions, which must not be reached by a typo."""

    async def story(web):
        root = Actor(web)
        admin = await root.user("admin", allow("*"))
        right = await root.role("reader", allow("s3:GetObject"), Path="/team/")
        await admin.session(RoleArn=right)
        for seed in SEEDS:
            draw = random.Random(seed)
            for _ in range(8):
                at = draw.randrange(len(right) + 1)
                typed = draw.choice(["", " ", ":", "/", "x", "*", "\n"])
                wrong = right[:at] + typed + right[at + draw.randint(0, 3) :]
                answer = await admin.sts.send("AssumeRole", RoleArn=wrong, RoleSessionName="job")
                expected = {""} if wrong == right else {"ValidationError", "AccessDenied"}
                assert answer.code in expected, (seed, wrong)

    run(story)
