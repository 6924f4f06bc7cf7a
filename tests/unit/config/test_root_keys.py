"""Root keys: made once, kept safe, overridden without a trace."""

from __future__ import annotations

import re
import stat
import tomllib

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from objstore.config.root_keys import (
    ROOT_KEYS_FILE,
    KeyOrigin,
    KeyPair,
    configured_root_keys,
    find_root_keys,
    key_file_text,
    stored_root_keys,
)
from objstore.config.settings import AccessSettings, Secret
from objstore.model.startup import StartupError

NONE_GIVEN = AccessSettings()
GIVEN = AccessSettings(root_access_key="GIVEN", root_secret_key=Secret("given-secret"))


def test_first_start_makes_a_pair_and_every_later_start_finds_it(tmp_path) -> None:
    """What was shown at the first start must work for ever."""
    made = find_root_keys([tmp_path])
    again = find_root_keys([tmp_path])
    assert (made.origin, again.origin) == (KeyOrigin.MADE, KeyOrigin.STORED)
    assert (made.access_key, made.secret_key) == (again.access_key, again.secret_key)
    assert re.fullmatch(r"[A-Z0-9]{20}", made.access_key)
    assert re.fullmatch(r"[A-Za-z0-9]{40}", made.secret_key.reveal())


def test_file_is_for_its_owner_only_and_nothing_else_is_left(tmp_path) -> None:
    """Whoever reads it may do everything; a forgotten copy would do as well."""
    keys = find_root_keys([tmp_path])
    assert [path.name for path in tmp_path.iterdir()] == [ROOT_KEYS_FILE]
    assert stat.S_IMODE((tmp_path / ROOT_KEYS_FILE).stat().st_mode) == 0o600
    assert keys.file == tmp_path / ROOT_KEYS_FILE


def test_given_keys_win_and_leave_the_file_alone(tmp_path) -> None:
    """Taking the override away again must bring the kept pair back."""
    made = find_root_keys([tmp_path])
    (keys,) = stored_root_keys(GIVEN, [tmp_path])
    assert (keys.access_key, keys.origin) == ("GIVEN", KeyOrigin.GIVEN)
    assert [one.pair for one in stored_root_keys(NONE_GIVEN, [tmp_path])] == [made.pair]


def test_development_mode_has_fixed_keys() -> None:
    keys = configured_root_keys(NONE_GIVEN, is_dev=True)
    assert (keys.access_key, keys.secret_key.reveal()) == ("objstore", "objstore-dev")


@given(st.text(st.characters(codec="utf-8"), min_size=1).filter(str.isprintable))
@example('a"b\\c # \U0001f511')
def test_file_holds_any_secret_that_an_operator_may_choose(secret) -> None:
    text = key_file_text(KeyPair('k"\\', Secret(secret)))
    assert tomllib.loads(text) == {"access_key": 'k"\\', "secret_key": secret}


def test_damaged_file_is_refused_and_not_replaced(tmp_path) -> None:
    """A new pair would lock everybody out who holds the old one."""
    file = tmp_path / ROOT_KEYS_FILE
    file.write_text("access_key = 5", encoding="utf-8")
    with pytest.raises(StartupError, match="cannot be used"):
        find_root_keys([tmp_path])
    assert file.read_text(encoding="utf-8") == "access_key = 5"


def test_repr_hides_the_secret(tmp_path) -> None:
    """Objects end up in logs."""
    keys = find_root_keys([tmp_path])
    assert keys.secret_key.reveal() not in repr(keys)
