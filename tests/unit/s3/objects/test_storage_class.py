"""Which storage classes are taken, and what they are shown as."""

import pytest

from objstore.s3.objects.storage_class import ARCHIVES, shown_class, storage_class_of


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("STANDARD", "STANDARD"),
        ("STANDARD_IA", "STANDARD_IA"),
        ("INTELLIGENT_TIERING", "INTELLIGENT_TIERING"),
        ("GLACIER_IR", "GLACIER_IR"),
        ("GLACIER", "GLACIER_IR"),
        ("DEEP_ARCHIVE", "GLACIER_IR"),
    ],
)
def test_a_label_is_kept_as_it_came_and_never_shown_as_out_of_reach(name, shown):
    """A later tier could honour what was asked for; until then clients must not skip the object (s3 rule 4.7.2)."""
    kept = storage_class_of({"x-amz-storage-class": name})
    assert kept == name
    assert shown_class(kept) == shown
    assert shown not in ARCHIVES
