"""Users as requests see them, while somebody changes them; and the limits of IAM."""

from __future__ import annotations

import json
import random
from types import SimpleNamespace

import anyio
import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import Change
from objstore.config.settings import Settings
from objstore.iam.actions import actions_of_iam, actions_of_sts
from objstore.iam.authorization.permission import require
from objstore.iam.authorization.simulation import SimulationActions
from objstore.iam.call import IamCall, page_of
from objstore.iam.entities.accounts import AccountActions
from objstore.iam.entities.attachments import size_of
from objstore.iam.entities.managed_policies import PolicyActions
from objstore.iam.entities.roles import RoleActions
from objstore.iam.entities.users import UserActions
from objstore.iam.errors import (
    ConcurrentModification,
    DeleteConflict,
    Denied,
    EntityAlreadyExists,
    LimitExceeded,
    NoSuchEntity,
    ValidationError,
)
from objstore.iam.ldap.administration import LdapAccess
from objstore.iam.oidc.issuer_keys import IssuerKeys
from objstore.iam.oidc.providers import ProviderActions
from objstore.iam.oidc.web_identity import InvalidIdentityToken, WebIdentities
from objstore.iam.parameters import Parameters
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import Kind, account_id_of, item_key
from objstore.iam.state.sealing import Sealer
from objstore.iam.sts.actions import StsOptions, TokenActions
from objstore.iam.sts.sessions import Sessions
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId
from objstore.model.objects import Identity, Quota
from objstore.policy.caller import account_caller
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.quotas.writes_in_flight import WritesInFlight
from tests.kit.clients.tokens import sign

OWNER = CanonicalId("ab" * 32)
ACCOUNT = account_caller(Identity("root", "AKROOT", OWNER, account_id_of(OWNER)))
ALLOWS = json.dumps({"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}})


class Place:
    """Everything of IAM over one control store."""

    def __init__(self, control):
        sealer = Sealer(b"k" * 32, random.Random(1).randbytes)
        self.control = control
        self.directory = Directory(
            control,
            sealer,
            jitter=random.Random(1),
            now=lambda: 0,
            fixed_account={}.get,
            fixed_secret={}.get,
            settings=Settings(),
            on_rate_limit={}.__setitem__,
        )
        sessions = Sessions(sealer, self.directory, lambda _: ACCOUNT)
        simulation = SimulationActions(self.directory, None, lambda _: None, None)
        self.actions = {
            **actions_of_iam(self.directory, simulation, OWNER),
            **actions_of_sts(
                self.directory,
                sessions,
                IssuerKeys(None),
                LdapAccess(self.directory, None),
                StsOptions(),
            ),
        }

    async def do(self, action, caller=ACCOUNT, **parameters):
        return await self.actions[action](IamCall(caller, Parameters(parameters), Instant(1)))

    async def make(self, name):
        """Make a user; return his access key."""
        await self.do("CreateUser", UserName=name)
        return (await self.do("CreateAccessKey", UserName=name))["AccessKey"]["AccessKeyId"]


@pytest.fixture
def run(tmp_path):
    """Run a story in a fresh place."""

    def run_story(story):
        async def main():
            async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
                await story(Place(control))

        anyio.run(main)

    return run_story


def test_every_built_action_can_be_called_by_its_name():
    """A method that nobody listed would answer InvalidAction."""
    listed = {name.lower() for name in Place(None).actions}
    for group in (UserActions, PolicyActions, RoleActions, TokenActions, SimulationActions):
        methods = {name.replace("_", "") for name in vars(group) if not name.startswith("_")}
        assert methods <= listed, group


def test_a_key_lives_on_under_another_name_of_its_user(run):
    """A rename writes the new record before it removes the old one, whose end must not take the keys along."""

    async def story(place):
        key = await place.make("ann")
        await place.do("UpdateUser", UserName="ANN", NewUserName="Eve")
        assert place.directory.secret_of(key)
        assert place.directory.caller_of(key).identity.name == "Eve"
        with pytest.raises(NoSuchEntity):
            await place.do("GetUser", UserName="ann")

    run(story)


def test_news_that_come_late_bring_no_key_back(run):
    """This process has removed it; the store tells of its creation afterwards."""

    async def story(place):
        key = await place.make("ann")
        item = await place.control.get(item_key(OWNER, Kind.USER, "ann"))
        await place.do("DeleteAccessKey", UserName="ann", AccessKeyId=key)
        place.directory._view.learn(Change(item.key, item.value, item.revision))
        assert place.directory.secret_of(key) is None

    run(story)


def test_two_changes_of_one_user_do_not_undo_each_other(run):
    """Who comes second is told, and looks again."""

    async def story(place):
        await place.make("ann")
        held = await place.directory.load(OWNER, Kind.USER, "ann")
        await place.do("TagUser", UserName="ann", **{"Tags.member.1.Key": "a"})
        with pytest.raises(ConcurrentModification):
            await place.directory.save(OWNER, Kind.USER, held.record, held.revision)

    run(story)


def test_limits_hold(run):
    """Five texts of a policy, ten groups of a user; white space is free."""

    async def story(place):
        made = await place.do("CreatePolicy", PolicyName="p", PolicyDocument=ALLOWS)
        policy = {"PolicyArn": made["Policy"]["Arn"], "PolicyDocument": ALLOWS}
        for _ in range(4):
            await place.do("CreatePolicyVersion", **policy)
        with pytest.raises(LimitExceeded):
            await place.do("CreatePolicyVersion", **policy)
        await place.do("CreateUser", UserName="ann")
        for number in range(11):
            await place.do("CreateGroup", GroupName=f"g{number}")
            member = {"GroupName": f"g{number}", "UserName": "ann"}
            if number < 10:
                await place.do("AddUserToGroup", **member)
        with pytest.raises(LimitExceeded):
            await place.do("AddUserToGroup", **member)
        assert size_of(" a \n b") == 2

    run(story)


def test_a_policy_that_somebody_has_stays(run):
    """Also as a limit: without its text nothing would be allowed any more."""

    async def story(place):
        made = await place.do("CreatePolicy", PolicyName="p", PolicyDocument=ALLOWS)
        arn = {"PolicyArn": made["Policy"]["Arn"]}
        await place.do("CreateUser", UserName="ann", PermissionsBoundary=arn["PolicyArn"])
        shown = (await place.do("GetPolicy", **arn))["Policy"]
        assert (shown["AttachmentCount"], shown["PermissionsBoundaryUsageCount"]) == (0, 1)
        with pytest.raises(DeleteConflict):
            await place.do("DeletePolicy", **arn)
        await place.do("DeleteUserPermissionsBoundary", UserName="ann")
        await place.do("AttachUserPolicy", UserName="ann", **arn)
        (listed,) = (await place.do("ListPolicies", Scope="Local"))["Policies"]
        assert listed["AttachmentCount"] == 1
        await place.do("DetachUserPolicy", UserName="ann", **arn)
        await place.do("DeletePolicy", **arn)

    run(story)


def test_pages_of_a_listing_follow_the_names():
    """Whatever their case, and with no name twice (s3 rule 7.1.3)."""
    names = ["b", "A", "c", "D"]
    shown, marker = [], {}
    for _ in range(4):
        call = IamCall(ACCOUNT, Parameters({"MaxItems": "1", **marker}), Instant(1))
        page = page_of(call, "Names", [(name, name) for name in names])
        shown += page["Names"]
        marker = {"Marker": page.get("Marker", "")}
    assert shown == ["A", "b", "c", "D"]
    assert page["IsTruncated"] is False


def test_accounts_are_for_root_and_leave_nothing_behind(run):
    """Whoever made an account of a name that is free would get the users and buckets that are left of the last one."""

    async def story(place):
        buckets = []

        async def buckets_of(_):
            return buckets

        registry = SimpleNamespace(owned_by=buckets_of)
        quotas = AccountQuotas(
            place.directory.quota_of, registry, None, WritesInFlight(ask_others=None)
        )
        actions = AccountActions(
            place.directory, buckets_of, quotas, lambda name: name == "root"
        ).actions()
        root = account_caller(Identity("root", "AKROOT", OWNER, account_id_of(OWNER), is_root=True))

        async def do(action, name="east", caller=root, **more):
            named = Parameters({"AccountName": name, **more})
            return await actions[action](IamCall(caller, named, Instant(1)))

        with pytest.raises(Denied):
            await do("CreateAccount", caller=ACCOUNT)
        with pytest.raises(EntityAlreadyExists):
            await do("CreateAccount", "root")
        key = (await do("CreateAccount"))["AccessKey"]["AccessKeyId"]
        caller = place.directory.caller_of(key)
        assert (caller.principal.is_account, caller.principal.is_administrator) == (True, False)
        await place.do("CreateUser", caller, UserName="ann")
        with pytest.raises(DeleteConflict):
            await do("DeleteAccount")
        await place.do("DeleteUser", caller, UserName="ann")
        buckets.append("box")
        with pytest.raises(DeleteConflict):
            await do("DeleteAccount")
        buckets.clear()
        await do("PutAccountQuota", Bytes="7")
        assert place.directory.quota_of(caller.identity.canonical_id) == Quota(7)
        await do("CreateAccountKey")
        with pytest.raises(LimitExceeded):
            await do("CreateAccountKey")
        await do("DeleteAccountKey", AccessKeyId=key)
        assert place.directory.secret_of(key) is None
        await do("DeleteAccount")
        assert place.directory.accounts() == []
        assert place.directory.quota_of(caller.identity.canonical_id) is None

    run(story)


def test_an_account_that_leaves_the_settings_keeps_no_key(run):
    """Whoever deletes somebody's table there means all of his keys."""

    async def story(place):
        directory = place.directory
        directory.fixed_account = lambda _: ACCOUNT
        key = (await place.do("CreateAccessKey"))["AccessKey"]["AccessKeyId"]
        assert directory.secret_of(key)
        assert directory.caller_of(key).identity.canonical_id == OWNER
        directory.fixed_account = lambda _: None
        assert directory.secret_of(key) is None

    run(story)


def test_issuers_of_tokens_have_limits_and_accounts(run):
    """Another account's issuer vouches for nobody here, and a list of clients ends somewhere."""

    async def story(place):
        clients = {f"ClientIDList.member.{number + 1}": "c" for number in range(101)}
        handlers = ProviderActions(place.directory, OWNER).actions()
        assert handlers.keys() <= place.actions.keys()
        with pytest.raises(ValidationError):
            await place.do("CreateOpenIDConnectProvider", Url="https://issuer.example", **clients)
        await place.do("CreateOpenIDConnectProvider", Url="https://issuer.example")
        token = sign({"iss": "https://issuer.example"}, "s" * 32, "HS256")
        identities = WebIdentities(place.directory, IssuerKeys(None))
        with pytest.raises(InvalidIdentityToken, match="No OpenIDConnect provider"):
            await identities.verify("000000000000", token, Instant(1))

    run(story)


def test_a_user_may_not_change_others_without_a_policy(run):
    """Everything of IAM is refused to whom nothing allows it; a role of another account is nobody's."""

    async def story(place):
        user = place.directory.caller_of(await place.make("ann"))
        call = IamCall(user, Parameters({"UserName": "ann"}), Instant(1))
        with pytest.raises(Denied, match="iam:DeleteUser"):
            await require(call, place.directory, "iam:DeleteUser")
        arn = "arn:aws:iam::123456789012:role/r"
        with pytest.raises(Denied):
            await place.do("AssumeRole", user, RoleArn=arn, RoleSessionName="me")
        with pytest.raises(ValidationError):
            await place.do(
                "CreateRole", RoleName="r", MaxSessionDuration="60", AssumeRolePolicyDocument=TRUST
            )

    run(story)


TRUST = json.dumps(
    {"Statement": {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"}}
)
