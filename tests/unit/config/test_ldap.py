"""The validation of the LDAP settings, and their translation from MinIO's variables."""

from __future__ import annotations

import pytest

from objstore.config.ldap import ldap_problems
from objstore.config.sources import load_settings
from objstore.minio_takeover.translation import translate
from objstore.model.startup import StartupError

VALID = {
    "servers": "ldap.example,[::1]:389",
    "user_base_dn": r"ou=a\;b,dc=x; dc=y",
    "user_filter": "(uid=%s)",
}


def problems(**changes):
    environ = {f"OBJSTORE_LDAP_{name.upper()}": value for name, value in (VALID | changes).items()}
    return list(ldap_problems(load_settings(flags={}, environ=environ)))


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"servers": ""}, "ldap_servers"),
        ({"servers": "ldaps://host"}, "ldap_servers"),
        ({"servers": "host:99999"}, "ldap_servers"),
        ({"ca_file": __file__}, "ldap_ca_file"),
        ({"bind_password": "secret"}, "ldap_bind_dn"),
        ({"user_base_dn": "people"}, "ldap_user_base_dn"),
        ({"user_filter": "(uid=alice)"}, "ldap_user_filter"),
        ({"user_filter": "(&(uid=%s)"}, "ldap_user_filter"),
        ({"group_filter": "(member=%d)"}, "ldap_group_base_dn"),
        ({"group_base_dn": "dc=x"}, "ldap_group_filter"),
    ],
)
def test_an_error_names_its_setting(changes, named):
    assert problems() == []
    assert [problem.partition(":")[0] for problem in problems(**changes)] == [named]


def test_minio_variables(tmp_path):
    def translated(**values):
        environ = {f"MINIO_IDENTITY_LDAP_{name}": value for name, value in values.items()}
        return translate([str(tmp_path)], {"certs_dir": tmp_path}, environ)[0].ldap

    (tmp_path / "CAs").mkdir()
    ldap = translated(
        SERVER_ADDR="a,b:389",
        SERVER_STARTTLS="on",
        SERVER_INSECURE="on",
        LOOKUP_BIND_PASSWORD="'quoted'",
    )
    assert (ldap.ldap_servers, ldap.ldap_tls) == (("a:636", "b:389"), "starttls")
    assert (ldap.ldap_ca_file, ldap.ldap_tls_skip_verify) == (tmp_path / "CAs", False)
    assert ldap.ldap_bind_password.reveal() == "'quoted'"
    assert translated(SERVER_ADDR="a", SERVER_INSECURE="on").ldap_tls == "none"
    with pytest.raises(StartupError, match="SRV_RECORD_NAME"):
        translated(SERVER_ADDR="a", SRV_RECORD_NAME="ldap")
