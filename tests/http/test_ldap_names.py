"""An LDAP user's name and groups depend only on the directory. `tests/e2e/test_ldap_directories.py` compares with MinIO."""

from __future__ import annotations

import pytest

from objstore.cluster.feature_level import NEW_CLUSTER_KEY, FeatureGate
from objstore.iam.errors import LdapUnavailable
from objstore.model.errors import UpgradeIncomplete
from objstore.outbound.errors import OutboundError
from objstore.outbound.ldap import LdapConnection
from tests.http.test_ldap import ALLOWED, DENIED, slapd, story
from tests.kit.clients.minio_admin import allow, deny, policy
from tests.kit.machines.slapd import GROUPS, SIZE_LIMIT, group_dn, password_of, user_dn

__all__ = ["slapd", "story"]

ALICE, PASSWORD = user_dn("alice"), password_of("alice")
FILTERS = {
    "ldap_user_filter": "(|(mail=%s)(uid=%s))",
    "ldap_group_filter": "(|(member=%d)(memberUid=%s))",
}


def under(prefix):
    return f"arn:aws:s3:::box/{prefix}/*"


async def attach(root, name, *statements, **target):
    assert await root("add-canned-policy", policy(*statements), name=name) is None
    assert (await root.map(name, **target))["policiesAttached"] == [name]


async def writable(caller, *prefixes):
    return {p for p in prefixes if (await caller.web.ask("DELETE", f"/box/{p}/k")).status == 204}


def test_every_name_can_deny_and_only_account_names_grant(story, slapd):
    dave, password = user_dn("dave"), password_of("dave")
    slapd.replace(dave, "uid", "dave", "Adams", "erin")
    slapd.replace(dave, "mail", "d@example.com", "alice", "retired")
    listed = {"rdn": "dave", "second": "Adams", "case": "aDAMS", "mail": "d@example.com"}
    listed |= {"shared": "erin", "taken": "alice", "stale": "retired", "unrelated": "bob"}
    prefixes = [f"{kind}/{group}" for group in listed for kind in ("open", "closed", "if")]
    prefixes += [f"{kind}/{name}" for kind in ("home", "open/own") for name in listed.values()]
    expected = {"open/unrelated", "open/own/bob", "open/own/aDAMS", "home/dave"}
    expected |= {f"{kind}/{group}" for kind in ("closed", "if") for group in ("rdn", "second")}

    async def play(root):
        await attach(
            root,
            "base",
            allow("s3:*", Resource=[under("open"), under("home/${ldap:username}")]),
            deny("s3:*", Resource=under("open/own/${ldap:username}")),
            *(
                allow(
                    "s3:*",
                    Resource=under(f"if/{group}"),
                    Condition={"ForAnyValue:StringEquals": {"ldap:groups": group_dn(group)}},
                )
                for group in listed
            ),
            user=dave,
        )
        for group, member in listed.items():
            slapd.add_posix_group(group, member)
            grant = allow("s3:*", Resource=under(f"closed/{group}"))
            denial = deny("s3:*", Resource=under(f"open/{group}"))
            await attach(root, group, grant, denial, group=group_dn(group))
        callers = [await root.key("key", targetUser=dave)]
        for name in ("dave", " ADAMS", "D@example.com", "retired"):
            callers.append(await root.sign_in(name, password))
            assert await writable(callers[0], *prefixes) == expected, name
            groups = (await root.steps(name))[4]["detail"].split("; ")
            assert groups[1:3] == [group_dn("second"), f"{group_dn('case')} (Deny only)"]
        await root.refresh()
        assert await writable(callers[-1], *prefixes) == expected
        # The owners of the shared names keep their groups.
        for name, group in (("alice", "taken"), ("erin", "shared")):
            owner = await root.key(f"{name}-key", targetUser=user_dn(name))
            assert await writable(owner, f"closed/{group}")

    story(play, **FILTERS)


def test_a_user_whose_groups_are_incomplete_has_no_access_until_they_are_complete(story, slapd):
    numbers = [str(number) for number in range(101)]
    referral = {"objectClass": ["referral", "extensibleObject"]}
    faults = {
        "employeenumber": lambda: slapd.replace(ALICE, "employeeNumber", "7"),
        "over 100 names": lambda: slapd.replace(ALICE, "mail", *numbers),
        "size limit": lambda: [slapd.add_posix_group(n, "ALICE") for n in numbers[:SIZE_LIMIT]],
    }
    repairs = {
        "employeenumber": lambda: slapd.replace(ALICE, "employeeNumber"),
        "over 100 names": lambda: slapd.replace(ALICE, "mail"),
        "size limit": lambda: slapd.delete(group_dn("0")),
    }

    async def play(root):
        key = await root.key("key", targetUser="alice")
        for cause, fault in faults.items():
            fault()
            assert (await root.attempt("alice")).status == 503
            assert cause in (await root.steps("alice"))[-1]["detail"]
            with pytest.raises(LdapUnavailable, match=f"lost access.*{cause}"):
                await root.refresh()
            assert await key.s3() == DENIED
            repairs[cause]()
            await root.refresh()
            assert await key.s3() == ALLOWED
        elsewhere = f"ldap://{slapd.address}/"
        slapd.add(f"ou=domain,{GROUPS}", **referral, ref=f"{elsewhere}dc=other,dc=com")
        assert (await root.attempt("alice")).status == 200
        slapd.add(f"ou=part,{GROUPS}", **referral, ref=f"{elsewhere}ou=part,{GROUPS}")
        assert "without referrals" in (await root.steps("alice"))[-1]["detail"]

    story(play, **FILTERS | {"ldap_user_filter": "(|(uid=%s)(mail=%s)(employeeNumber=%s))"})


def test_a_filter_whose_names_cannot_be_listed_needs_groups_that_list_dns(story):
    async def is_rejected(root):
        assert (await root.attempt("ali", PASSWORD)).status == 503
        assert "(uid=%s*)" in (await root.steps("alice"))[-1]["detail"]

    async def works(root):
        assert await (await root.sign_in("ali", PASSWORD)).s3() == ALLOWED

    story(is_rejected, **FILTERS | {"ldap_user_filter": "(uid=%s*)"})
    story(works, ldap_user_filter="(uid=%s*)")


def test_a_server_without_extensible_matching_finds_the_lower_case_name(story, slapd, monkeypatch):
    def search(connection, base, query, *more, real=LdapConnection.search, **options):
        if ":=" in query:
            raise OutboundError("unwillingToPerform", retryable=False)
        return real(connection, base, query, *more, **options)

    async def play(root):
        assert f"{group_dn('lower')} (Deny only)" in (await root.steps("alice"))[4]["detail"]

    monkeypatch.setattr(LdapConnection, "search", search)
    slapd.replace(ALICE, "uid", "alice", "Smith")
    slapd.add_posix_group("lower", "smith")
    story(play, **FILTERS)


def test_a_record_from_before_feature_level_4_is_corrected_or_deactivated(
    story, slapd, monkeypatch
):
    async def too_old(_gate, feature):
        if feature.level > 3:
            raise UpgradeIncomplete("Finish the upgrade.")

    async def play(root):
        control = root.web.node.targets._control
        await control.delete(NEW_CLUSTER_KEY)
        key = await root.key("key", targetUser="alice")
        slapd.replace(ALICE, "mail", "a@example.com")
        assert await (await root.sign_in("a@example.com", PASSWORD)).s3() == ALLOWED
        assert await FeatureGate(control).level() == 3  # A second name does not end a rollback.

        slapd.add_posix_group("readers", "a@example.com")
        no_writes = deny("s3:PutObject", Resource="*")
        await attach(root, "no-writes", no_writes, group=group_dn("readers"))
        with monkeypatch.context() as older_node:
            older_node.setattr(FeatureGate, "require", too_old)
            assert (await root.attempt("alice")).code == "UpgradeIncomplete"
            with pytest.raises(LdapUnavailable, match="Finish the upgrade"):
                await root.refresh()
            assert await key.s3() == DENIED
        await root.refresh()
        assert (await key.s3(), await FeatureGate(control).level()) == ([403, 200], 4)

    story(play, **FILTERS)
