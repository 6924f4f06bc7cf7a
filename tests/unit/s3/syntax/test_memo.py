"""A memo stays bounded whatever keys a client sends."""

import pytest

from objstore.s3.syntax.memo import ENTRIES_MAX, Memo


def test_a_value_is_computed_once():
    calls = []
    memo = Memo(lambda key: calls.append(key) or key.upper(), key_size_max=4)
    assert [memo["a"], memo["b"], memo["a"]] == ["A", "B", "A"]
    assert calls == ["a", "b"]


def test_large_keys_and_errors_are_not_stored():
    memo = Memo(int, key_size_max=4)
    assert memo["12345"] == 12345
    with pytest.raises(ValueError, match="invalid literal"):
        memo["x"]
    assert not memo


def test_the_number_of_entries_is_bounded():
    memo = Memo(int, key_size_max=8)
    for number in range(3 * ENTRIES_MAX):
        assert memo[str(number)] == number
        assert 0 < len(memo) <= ENTRIES_MAX
