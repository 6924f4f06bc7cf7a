"""The translation of MinIO's command line and variables into settings."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from objstore.cli.main import cli
from objstore.config.addresses import Address
from objstore.config.cluster_secret import read_secret_file
from objstore.config.minio import cluster
from objstore.config.minio.variables import MinioVariables, parse_env_file
from objstore.config.minio.volumes import VOLUMES_MAX, expand, parse_volumes, peer_addresses
from objstore.config.settings import AccessSettings, Secret, build_settings
from objstore.config.sources import load_settings
from objstore.config.validation import check
from objstore.health.readiness_probe import own_url
from objstore.minio_takeover.translation import translate
from objstore.model.startup import StartupError

KEYS = {"MINIO_ROOT_USER": "a@b.c", "MINIO_ROOT_PASSWORD": "password"}


@pytest.fixture(autouse=True)
def _home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)


def settings_of(*volumes, options=None, **environ):
    return translate(volumes or ["data"], options or {}, environ).settings


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("/d", ["/d"]),
        ("/d{9...11}", ["/d9", "/d10", "/d11"]),
        ("/d{09...10}", ["/d09", "/d10"]),
        ("/d{9...b}", ["/d9", "/da", "/db"]),
        ("n{1...2}/d{0...1}/x", ["n1/d0/x", "n1/d1/x", "n2/d0/x", "n2/d1/x"]),
    ],
)
def test_ranges_expand(text, names):
    assert expand(text) == names


@pytest.mark.parametrize(
    ("volumes", "cause"),
    [
        (["/d{1..4}"], "three dots"),
        (["/d{4...1}"], "ends before"),
        (["/d{1...999999999}"], "more than"),
        ([""], "empty string"),
        (["/d", "http://a/d"], "either all URLs"),
        *(([url], "not a volume URL") for url in ("http://a", "ftp://a/d", "http://a:x/d")),
        (["https://a{1...2}/d"], "no certificate"),
        (["http://127.0.0.1:900{1...2}/d"], "not among the volume URLs"),
        (["http://127.0.0.{1...2}/d"], "several volume URLs"),
        ([], "no volume"),
    ],
)
def test_invalid_volumes_are_rejected(volumes, cause):
    with pytest.raises(StartupError, match=cause):
        translate(volumes, {}, {})


PIECES = [
    "{",
    "}",
    "...",
    "..",
    "1",
    "09",
    "f",
    "http://",
    "[",
    "]",
    ":",
    "/",
    "=",
    "'",
    "\n",
    " #",
]


@given(st.lists(st.sampled_from(PIECES) | st.text(max_size=2), max_size=12).map("".join))
def test_the_parsers_return_a_value_or_raise_value_error(text):
    try:
        volumes = parse_volumes([text], 9000)
    except ValueError:
        pass
    else:
        assert 0 < len(volumes.local) + sum(map(len, volumes.nodes.values())) <= VOLUMES_MAX
    try:
        variables = parse_env_file(text)
    except ValueError:
        return
    assert all(name.isidentifier() for name in variables)


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_the_environment_file_gives_the_same_keys_as_in_minio(tmp_path, line_end):
    lines = ["# keys", "MINIO_ROOT_USER='operator'", 'MINIO_ROOT_PASSWORD="pass"word"']
    (tmp_path / "env").write_bytes(line_end.join(lines).encode())
    found = MinioVariables({"MINIO_CONFIG_ENV_FILE": str(tmp_path / "env")}).settings()
    assert (found["root_access_key"], found["root_secret_key"].reveal()) == (
        "operator",
        'pass"word',
    )


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("MINIO_BROWSER=off # no console", "off"),
        ('MINIO_OPTS="a #b"\t# "c"', "a #b"),
        ('MINIO_OPTS="a #b"', "a #b"),
        ("MINIO_DOMAIN=a#b", "a#b"),
        ("MINIO_DOMAIN= # none", ""),
        ("MINIO_ROOT_PASSWORD=pass #word", "pass #word"),
        ("MINIO_ROOT_PASSWORD_FILE=/a # secret", "/a"),
    ],
)
def test_a_trailing_comment_stays_only_in_a_credential(line, value):
    assert [*parse_env_file(line).values()] == [value]


def test_the_defaults_are_those_of_minio_without_its_keys():
    settings = settings_of()
    assert (settings.listen.address, settings.listen.console_address) == (":9000", ":9001")
    assert settings.s3.default_cors_origins == ("*",)
    assert settings.access.root_access_key == ""
    assert check(settings) == []


def test_variables_become_settings_and_the_rest_is_listed():
    environ = KEYS | {
        "MINIO_ACCESS_KEY": "older",
        "MINIO_VOLUMES": '"/a{1...2} /b"',
        "MINIO_REGION_NAME": "eu-west-1",
        "MINIO_DOMAIN": "a.example,B.example",
        "MINIO_BROWSER": "off",
        "MINIO_SERVER_URL": "https://s3.example",
        "MINIO_DEFAULT_BUCKETS": "one; two:download",
        "MINIO_POLICY_NAME": "of an init script",
        "MINIO_PORT": "tcp://10.0.0.1:9000",
        "MINIO_KMS_SERVICE_HOST": "10.0.0.2",
        "MINIO_KMS_SECRET_KEY_FILE": "kms_master_key",
        "MINIO_IDENTITY_LDAP_ENABLE": "off",
        "MINIO_IDENTITY_LDAP_SERVER_ADDR": "ldap:636",
    }
    settings, ignored, *_ = translate([], {"quiet": True, "json": True}, environ)
    assert settings.storage.dirs == (Path("/a1"), Path("/a2"), Path("/b"))
    assert settings.access.root_access_key == "a@b.c"
    assert (settings.s3.region, settings.s3.buckets) == ("eu-west-1", ("one", "two:download"))
    assert settings.listen.domains == ("a.example", "b.example")
    assert settings.listen.public_url == "https://s3.example"
    assert settings.listen.console_address == ""
    assert (settings.log.log_level, settings.log.log_format) == ("warning", "json")
    assert ignored == [
        "MINIO_ACCESS_KEY",
        "MINIO_IDENTITY_LDAP_ENABLE",
        "MINIO_IDENTITY_LDAP_SERVER_ADDR",
        "MINIO_POLICY_NAME",
    ]


def test_flags_override_objstore_variables_which_override_minio_variables():
    both = {"MINIO_ADDRESS": ":1", "OBJSTORE_ADDRESS": ":2"}
    assert settings_of(MINIO_ADDRESS=":1").listen.address == ":1"
    assert settings_of(**both).listen.address == ":2"
    assert settings_of(options={"address": ":3"}, **both).listen.address == ":3"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_override_variables(encoding):
    Path("password").write_text('"quoted" secret\r\n', encoding=encoding)
    lines = '# keys\r\nexport MINIO_ROOT_USER="ann"\r\nMINIO_ROOT_PASSWORD_FILE=./password\r\n'
    Path("env").write_text(lines, encoding=encoding)
    access = settings_of(MINIO_CONFIG_ENV_FILE="env", **KEYS).access
    assert (access.root_access_key, access.root_secret_key.reveal()) == ("ann", '"quoted" secret')


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("MINIO_KMS_SECRET_KEY", "key:hidden"),
        ("MINIO_KMS_SECRET_KEY", "hidden" + "A" * 37 + "="),
        ("MINIO_KMS_KES_ENDPOINT", "https://hidden"),
        ("MINIO_IDENTITY_OPENID_CONFIG_URL_SSO", "https://hidden"),
        ("MINIO_AUDIT_WEBHOOK_ENABLE", "on"),
        ("MINIO_API_ROOT_ACCESS", "off"),
        ("MINIO_PROMETHEUS_AUTH_TYPE", "basic"),
        ("MINIO_STS_DURATION", "long"),
        ("MINIO_ROOT_PASSWORD", "hidden"),
        ("MINIO_ROOT_USER_FILE", "/missing"),
        ("MINIO_CONFIG_ENV_FILE", "/missing"),
        ("MINIO_BROWSER", "maybe"),
        ("MINIO_VOLUMES", "'/open"),
    ],
)
def test_a_variable_that_cannot_be_honored_stops_the_start(name, value):
    with pytest.raises(StartupError, match=name) as raised:
        translate([], {}, {name: value})
    assert "hidden" not in str(raised.value)


def test_the_static_kms_key_protects_the_key_ring_and_names_the_default_key():
    value = f"my-minio-key:{'A' * 43}="
    Path("kms").write_text(f"{value}\r\n", encoding="utf-16")
    for variables in ({"MINIO_KMS_SECRET_KEY": value}, {"MINIO_KMS_SECRET_KEY_FILE": "./kms"}):
        kms = settings_of(MINIO_KMS_AUTO_ENCRYPTION="on", **variables).kms
        assert (kms.kms_secret_key.reveal(), kms.kms_default_key) == (value, "my-minio-key")
        assert kms.auto_encryption


def test_certificates_enable_tls_and_an_incomplete_pair_is_an_error():
    certs = Path("config/certs")
    certs.mkdir(parents=True)
    assert settings_of(options={"certs_dir": certs}).listen.tls_cert is None
    (certs / "public.crt").touch()
    with pytest.raises(StartupError, match=r"no private\.key"):
        settings_of(options={"certs_dir": certs})
    with pytest.raises(StartupError, match="cannot read"):
        settings_of(options={"certs_dir": certs / "public.crt"})
    (certs / "private.key").touch()
    assert settings_of(options={"config_dir": certs.parent}).listen.tls_key == certs / "private.key"
    assert own_url({"MINIO_OPTS": "--quiet --address :7 -C config"}) == "https://127.0.0.1:7"
    assert own_url({"MINIO_ADDRESS": ":8"}) == "http://127.0.0.1:8"


def test_bitnami_variables_are_honored_or_stop_the_start():
    Path("certs").mkdir()
    https = {"MINIO_SCHEME": "https", "MINIO_CERTS_DIR": "certs"}
    with pytest.raises(StartupError, match="no certificate"):
        settings_of(**https)
    Path("certs/public.crt").touch()
    Path("certs/private.key").touch()
    assert settings_of(**https).listen.tls_cert == Path("certs/public.crt")
    assert own_url(https) == "https://127.0.0.1:9000"
    with pytest.raises(StartupError, match="asks for a cluster"):
        settings_of(MINIO_DISTRIBUTED_MODE_ENABLED="yes", MINIO_DISTRIBUTED_NODES="a,b,c,d")
    assert settings_of(MINIO_DISTRIBUTED_MODE_ENABLED="no").cluster.join == ()


def test_a_mismatch_of_derived_secrets_names_the_root_keys():
    mismatch = StartupError("a and b have different cluster secrets: copy a file", "another cause")
    with pytest.raises(StartupError) as raised, cluster.explaining_secret_errors():
        raise mismatch
    assert raised.value.causes == ("a and b have different root keys", "another cause")


@pytest.mark.parametrize(("arguments", "options"), [(["--ftp=address=:8021"], ""), ([], "--ftp")])
def test_an_unknown_flag_formats_nothing(arguments, options):
    result = CliRunner().invoke(cli, ["server", "data", *arguments], env={"MINIO_OPTS": options})
    assert result.exit_code == 2
    assert "--ftp" in result.output
    assert not Path("data").exists()


def test_volumes_that_must_not_be_formatted():
    def problems(*dirs, **values):
        return " ".join(check(build_settings({"dirs": tuple(map(Path, dirs)), **values})))

    assert "'server' looks like part of a command" in problems("data", "minio", "server", "x")
    assert problems("minio") == ""
    Path("data/photos").mkdir(parents=True)
    assert "is not empty" in problems("data")
    assert problems("data", bucket_directories=True) == ""
    Path("data/photos/a.jpg").touch()
    assert "photos contains files" in problems("data", bucket_directories=True)
    Path("data/.minio.sys").mkdir()
    assert "contains MinIO data" in problems("data")
    assert "OBJSTORE_IMPORT_MINIO=true" in problems("data")
    assert "access level" in problems("new", buckets=("box:open",))
    assert "at most one `*`" in problems("new", default_cors_origins=("*.*",))


def test_an_unwritable_volume_is_reported_before_any_is_formatted(monkeypatch):
    monkeypatch.setattr("os.access", lambda _path, _mode: False)
    (problem,) = check(settings_of("data"))
    assert "cannot create data in" in problem


def test_urls_give_the_cluster_settings(monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "minio2")
    settings, _, secret_file, *_ = translate(["http://minio{1...3}.svc/data{1...2}"], {}, KEYS)
    assert settings.storage.dirs == (Path("/data1"), Path("/data2"))
    assert settings.cluster.peer_address == "minio2.svc:19000"
    assert settings.cluster.join == tuple(f"minio{n}.svc:19000" for n in (1, 2, 3))
    assert secret_file == settings.cluster.cluster_secret_file == Path("/data1/cluster-secret")
    assert settings_of("http://minio2/data").cluster.join == ()
    own_secret = KEYS | {"OBJSTORE_CLUSTER_SECRET_FILE": "secret"}
    assert translate(["http://minio{1...3}/data"], {}, own_secret).derived_secret_file is None


def test_nodes_on_one_host_get_separate_peer_ports():
    peers = peer_addresses([Address("a", 9002), Address("a", 9001), Address("b", 60_000)])
    assert [str(peer) for peer in peers.values()] == ["a:19004", "a:19001", "b:50000"]


def test_the_node_waits_until_its_name_resolves(monkeypatch):
    addresses, nodes = {}, [Address("one", 9000), Address("two", 9000)]
    monkeypatch.setattr(cluster, "_resolve", lambda host: addresses.get(host, set()))
    with pytest.raises(StartupError, match="one does not resolve"):
        cluster.find_local_node(nodes, Address("", 9000), print, timeout_s=0)
    found = cluster.find_local_node(
        nodes, Address("", 9000), lambda _: addresses.update(two={"127.0.0.1"})
    )
    assert found == nodes[1]


def test_the_previous_secret_is_kept_until_the_node_is_ready():
    old, new = (
        cluster.derive_secret(AccessSettings(root_access_key="minio", root_secret_key=Secret(text)))
        for text in ("minio123", "minio456")
    )
    assert old.value.hex().startswith("bb1aeacb26e3a888"), (
        "nodes of all releases must derive the same secret"
    )
    file = Path("data/cluster-secret")
    for secret in (old, new, new):
        cluster.store_secret(file, secret, keep_previous=True)
    assert read_secret_file(file) == (new, old)
    cluster.store_secret(file, new, keep_previous=False)
    assert read_secret_file(file) == (new,)
    with pytest.raises(StartupError, match="needs root keys"):
        cluster.derive_secret(AccessSettings())


@pytest.mark.parametrize("name", ["OBJSTORE_ENABLE_ACLS", "OBJSTORE_TAKES_ACLS"])
def test_a_renamed_setting_keeps_its_former_name(name):
    assert load_settings(flags={}, environ={name: "true"}).s3.takes_acls
    Path("file").write_text(f"{name.removeprefix('OBJSTORE_').lower()} = true")
    assert load_settings(flags={}, environ={}, config_file=Path("file")).s3.takes_acls
    with pytest.raises(StartupError, match="other name"):
        load_settings(flags={}, environ={"OBJSTORE_ENABLE_ACLS": "1", "OBJSTORE_TAKES_ACLS": "0"})
