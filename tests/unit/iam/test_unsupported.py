"""What is not there is told as IAM tells it."""

import anyio
import botocore.session
import pytest

from objstore.iam.actions import unsupported_actions
from objstore.iam.call import IamCall
from objstore.iam.errors import NoSuchEntity
from objstore.iam.parameters import Parameters


def test_lists_of_nothing_have_the_elements_that_clients_look_for():
    """A client that does not find its element reads no list at all, and some end there."""
    model = botocore.session.get_session().get_service_model("iam")
    call = IamCall(None, Parameters({"UserName": "ann"}), 0)
    for action, handler in unsupported_actions().items():
        if action.endswith("LoginProfile"):
            with pytest.raises(NoSuchEntity):
                anyio.run(handler, call)
            continue
        answer = anyio.run(handler, call)
        assert answer.keys() <= model.operation_model(action).output_shape.members.keys()
        assert [] in answer.values()
