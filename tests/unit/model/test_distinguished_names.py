"""The normal form of LDAP DNs."""

from __future__ import annotations

import pytest

from objstore.model.distinguished_names import dn_key, is_below, is_dn, normalized_dn, readable_dn


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        ("CN = Ann Lee , OU=People", "cn=Ann Lee,ou=People"),
        (r"cn=Lee\2C Ann,dc=x", r"cn=Lee\, Ann,dc=x"),
        ("uid=jürgen+cn=J,dc=x", r"cn=J+uid=j\c3\bcrgen,dc=x"),
        (r"cn=\ a\ ,dc=x\\", r"cn=\ a\ ,dc=x\\"),
    ],
)
def test_normal_form(text, normal):
    assert normalized_dn(text) == normal


def test_the_readable_form_escapes_only_syntax_and_unprintable_characters():
    for text in (r"cn=Иванов\, Иван,dc=x", r"cn=a\\c3\\bc\\ü", r"cn=a\1bb\e2\80\aec"):
        assert readable_dn(normalized_dn(text)) == text


def test_only_spellings_of_one_name_are_equal():
    assert dn_key("CN=JÜRGEN, DC=X") == dn_key(r"cn=j\c3\bcrgen,dc=x")
    assert dn_key(r"cn=a\,ou=admins,dc=x") != dn_key("cn=a,ou=admins,dc=x")
    assert is_below("cn=a,OU=Admins,dc=x", "ou=admins, dc=x")
    assert not is_below(r"cn=a\,ou=admins,dc=x", "ou=admins,dc=x")


@pytest.mark.parametrize(
    "text",
    ["", "alice", "cn=a,", "cn=a\\", r"cn=\ff", "cn=\ud800", "cn=" + "a" * 3000],
    ids=range(7),
)
def test_other_texts_are_no_dns(text):
    assert not is_dn(text)
