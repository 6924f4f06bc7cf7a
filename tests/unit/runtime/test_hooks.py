"""The placeholder for a hook that is attached after construction."""

from __future__ import annotations

import pytest

from objstore.model.errors import ObjstoreError
from objstore.runtime.hooks import UnsetHookError, unset_hook


@pytest.mark.parametrize(("arguments", "keywords"), [((), {}), ((1, 2), {"name": "other"})])
def test_unset_hook_raises_an_error_that_names_it(arguments, keywords):
    hook = unset_hook("Door.on_open")
    with pytest.raises(UnsetHookError, match=r"Door\.on_open was called before it was attached"):
        hook(*arguments, **keywords)


def test_class_attribute_raises_for_each_instance_until_it_is_attached():
    class Door:
        on_open = unset_hook("Door.on_open")

    attached, forgotten = Door(), Door()
    attached.on_open = lambda: "open"
    assert attached.on_open() == "open"
    with pytest.raises(UnsetHookError):
        forgotten.on_open()


def test_handlers_of_expected_errors_do_not_hide_an_unset_hook():
    assert not issubclass(UnsetHookError, (ObjstoreError, OSError))
