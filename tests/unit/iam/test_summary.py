"""The summary of an account."""

from types import SimpleNamespace

import anyio

from objstore.iam.actions import account_summary
from objstore.iam.call import IamCall
from objstore.iam.parameters import Parameters
from objstore.iam.state.records import Kind, account_id_of
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId
from objstore.model.objects import Identity
from objstore.policy.caller import account_caller

OWNER = CanonicalId("ab" * 32)
CALLER = account_caller(Identity("root", "AKROOT", OWNER, account_id_of(OWNER)))


def test_each_kind_is_counted_beside_its_quota():
    """Tools subtract one from the other before they begin."""

    async def named(_account, kind):
        return [kind] * {Kind.USER: 3, Kind.GROUP: 0, Kind.ROLE: 1}[kind]

    async def policies(_account):
        return ["p"] * 2

    handler = account_summary(SimpleNamespace(list=named, list_policies=policies))
    answer = anyio.run(handler, IamCall(CALLER, Parameters({}), Instant(0)))
    found = {one["key"]: one["value"] for one in answer["SummaryMap"]["entry"]}
    counts = {"Users": 3, "Groups": 0, "Roles": 1, "Policies": 2}
    assert counts.items() <= found.items()
    assert all(found[f"{name}Quota"] >= 2**31 - 1 for name in counts)
