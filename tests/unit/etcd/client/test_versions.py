"""Supported etcd versions, at every boundary of the rejected ranges."""

from __future__ import annotations

import pytest

from objstore.etcd.client.versions import check_server_version, known_fault
from objstore.model.errors import ControlStoreUnfit


@pytest.mark.parametrize(
    "version", ["3.4.22", "3.4.23", "3.4.100", "3.5.6", "3.5.21", "3.6.0", "3.10.1", "3.5.9+git.1"]
)
def test_supported_versions_are_accepted(version):
    """A string comparison would reject 3.10 and accept 3.4.3."""
    check_server_version(version, endpoint="e")


@pytest.mark.parametrize(
    "version", ["3.5.0", "3.5.5", "3.4.0", "3.4.3", "3.4.21", "3.3.27", "3.2.0", "2.3.8"]
)
def test_versions_with_the_inconsistency_bug_are_rejected(version):
    with pytest.raises(ControlStoreUnfit) as refused:
        check_server_version(version, endpoint="http://e")
    assert version in str(refused.value)
    assert "http://e" in str(refused.value)


@pytest.mark.parametrize(
    "version", ["", "3.5", "3.6.0-rc.1", "3.5.6-alpha", "4.0.0", "x", "3.5.6 "]
)
def test_prereleases_and_other_major_versions_are_rejected(version):
    with pytest.raises(ControlStoreUnfit):
        check_server_version(version, endpoint="e")


@pytest.mark.parametrize("version", ["3.4.23", "3.4.42+git.1"])
def test_a_version_without_support_is_advised_to_take_the_next_minor_version(version):
    assert "upgrade to etcd 3.5" in known_fault(version)


@pytest.mark.parametrize("version", ["3.5.16", "3.5.27+git.1", "3.6.8", "3.7.0"])
def test_a_maintained_version_gets_no_warning(version):
    """The container image has 3.5.16, and its users cannot install another."""
    assert not known_fault(version)
