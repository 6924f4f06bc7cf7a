"""Tags that change one by one."""

import anyio
import pytest

from objstore.iam.call import IamCall
from objstore.iam.entities.tagging import TagActions
from objstore.iam.errors import LimitExceeded
from objstore.iam.parameters import Parameters
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Entity, Kind, account_id_of
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId
from objstore.model.objects import Identity
from objstore.policy.caller import account_caller

OWNER = CanonicalId("ab" * 32)
CALLER = account_caller(Identity("root", "AKROOT", OWNER, account_id_of(OWNER)))


class Shelf:
    """Keeps one role."""

    def __init__(self, *tags):
        self.role = Entity("r", "AROA", Instant(0), tags=tags)

    update = Directory.update

    async def save(self, _account, _kind, record, _revision):
        self.role = record

    async def find(self, _):
        return LoadedEntity(self.role, 1)

    def do(self, action, **parameters):
        actions = TagActions(self, Kind.ROLE, "Role", self.find).actions()
        anyio.run(actions[action], IamCall(CALLER, Parameters(parameters), Instant(0)))


def test_a_tag_is_changed_in_its_place_and_others_stay():
    """Who adds one tag does not know of the others."""
    shelf = Shelf(("a", "1"), ("b", "2"))
    shelf.do("TagRole", **{"Tags.member.1.Key": "a", "Tags.member.1.Value": "3"})
    assert shelf.role.tags == (("a", "3"), ("b", "2"))
    shelf.do("UntagRole", **{"TagKeys.member.1": "a", "TagKeys.member.2": "never there"})
    assert shelf.role.tags == (("b", "2"),)


def test_what_was_there_counts_for_the_limit():
    """Fifty in all, not fifty at a time: answers that show them have a size."""
    shelf = Shelf(*((f"t{number}", "") for number in range(50)))
    shelf.do("TagRole", **{"Tags.member.1.Key": "t0", "Tags.member.1.Value": "new"})
    with pytest.raises(LimitExceeded):
        shelf.do("TagRole", **{"Tags.member.1.Key": "one more"})
