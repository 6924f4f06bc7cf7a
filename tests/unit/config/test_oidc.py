"""OIDC providers from MinIO's variables and from the settings file."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.config.minio.openid import openid_settings
from objstore.config.minio.variables import MinioVariables
from objstore.config.sources import load_settings
from objstore.iam.claims import Claims, minio_claims, names_in
from objstore.iam.oidc.issuer_keys import may_ask
from objstore.model.startup import StartupError

URL = "http://keycloak:8080/realms/a/.well-known/openid-configuration"
NAMED = {"CONFIG_URL_MY_APP": URL, "CLIENT_ID_MY_APP": "app"}


def providers(**more):
    values = {"CONFIG_URL": URL, "CLIENT_ID": "minio", **more}
    environ = {f"MINIO_IDENTITY_OPENID_{name}": value for name, value in values.items()}
    variables = MinioVariables(environ | {"MINIO_BROWSER_REDIRECT_URL": "https://a.test/ui/"})
    return openid_settings(variables, Path("missing"))["oidc_providers"]


def test_named_configurations_are_independent():
    default, app = providers(
        **NAMED, ROLE_POLICY_MY_APP="a, b", REDIRECT_URI_DYNAMIC_MY_APP="on", CLAIM_PREFIX="x/"
    )
    assert (default.claim_name, default.redirect_uri) == (
        "x/policy",
        "https://a.test/ui/oauth_callback",
    )
    assert (app.role_policies, app.redirect_uri, app.display_name) == (("a", "b"), "", "MY_APP")
    assert [one.client_id for one in providers(**NAMED, ENABLE="off", VENDOR="keycloak")] == ["app"]


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        (NAMED, "only one provider"),
        (NAMED | {"CLIENT_ID": "app", "ROLE_POLICY": "a"}, "client ID of its own"),
        (NAMED | {"ENABLE": "off", "VENDOR_MY_APP": "keycloak"}, "VENDOR_MY_APP is not supported"),
        ({"ROLE_POLICY": "a", "CLAIM_NAME": "groups"}, "both a role policy and a claim"),
        ({"CONFIG_URL": "keycloak:8080"}, "not an HTTP"),
        ({"CLIENT_ID": ""}, "set both"),
    ],
)
def test_unusable_variables_stop_the_start(variables, message):
    with pytest.raises(StartupError, match=message):
        providers(**variables)


@pytest.mark.parametrize(
    "line", ['role_policy = ["a"]', 'role_policies = "a"', 'redirect_uri = "x"']
)
def test_a_wrong_table_is_rejected_without_showing_its_secret(tmp_path, line):
    file = tmp_path / "settings.toml"
    table = f'[[oidc_providers]]\nconfig_url = "{URL}"\nclient_id = "c"\nclient_secret = "hidden"\n'
    file.write_text(table)
    assert "hidden" not in repr(load_settings(flags={}, environ={}, config_file=file).access)
    file.write_text(table + line)
    with pytest.raises(StartupError, match="oidc_providers") as raised:
        load_settings(flags={}, environ={}, config_file=file)
    assert "hidden" not in str(raised.value)


def test_discovery_can_name_another_host_but_cannot_drop_tls():
    assert may_ask("https://b.test/keys", URL, None)
    with pytest.raises(ValueError, match="HTTPS"):
        may_ask("http://a.test/keys", "https://a.test/discovery", None)


@given(
    st.dictionaries(
        st.sampled_from([*NAMED, "CONFIG_URL", "ROLE_POLICY", "SCOPES", "ENABLE", "REDIRECT_URI"]),
        st.text(),
    )
)
def test_any_variables_give_distinct_roles_or_a_startup_error(variables):
    with suppress(StartupError):
        found = providers(**variables)
        assert len({one.role_arn for one in found}) == len(found)


@given(
    st.dictionaries(
        st.sampled_from(["groups", "Groups", "email", "policy"]),
        st.recursive(st.none() | st.integers() | st.text(max_size=9), st.lists, max_leaves=6),
    )
)
def test_any_claims_can_be_read(token):
    claims = minio_claims(token)
    assert Claims.unpacked(claims.packed()) == claims
    assert claims.values.get("email") != ("",)
    assert not any("," in name for name in names_in(token.get("policy")))
