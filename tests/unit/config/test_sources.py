"""Settings from command line, environment and file: who wins, and what is refused."""

from __future__ import annotations

from pathlib import Path

import pytest

from objstore.config.settings import Settings
from objstore.config.sources import load_settings
from objstore.model.startup import StartupError


def load(tmp_path: Path, toml: str = "", flags=None, **environ: str) -> Settings:
    """Load settings from a file with this text, these flags and this environment."""
    file = tmp_path / "objstore.toml"
    file.write_text(toml, encoding="utf-8")
    return load_settings(flags=flags or {}, environ=environ, config_file=file)


def causes(tmp_path: Path, toml: str = "", flags=None, **environ: str) -> str:
    """Return what loading complains about."""
    with pytest.raises(StartupError) as refusal:
        load(tmp_path, toml, flags, **environ)
    return "\n".join(refusal.value.causes)


def test_command_line_wins_over_environment_over_file_over_default(tmp_path) -> None:
    """The nearer to the person, the more it weighs; an operator overrides a file without editing it."""
    toml = 'region = "file-1"\naddress = "127.0.0.1:1"\nlog_level = "error"'
    settings = load(
        tmp_path,
        toml,
        {"address": "127.0.0.1:3"},
        OBJSTORE_ADDRESS="127.0.0.1:2",
        OBJSTORE_REGION="env-1",
    )
    assert settings.listen.address == "127.0.0.1:3"
    assert settings.s3.region == "env-1"
    assert settings.log.log_level == "error"
    assert settings.workers == 0


def test_file_may_be_named_by_the_environment(tmp_path) -> None:
    """Containers are configured by their environment alone."""
    file = tmp_path / "x.toml"
    file.write_text("dev = true", encoding="utf-8")
    assert load_settings(flags={}, environ={"OBJSTORE_CONFIG": str(file)}).dev


def test_all_kinds_of_values_are_read_from_text(tmp_path) -> None:
    """The environment knows only texts; units are written as people write them."""
    settings = load(
        tmp_path,
        OBJSTORE_DIRS="/a, /b",
        OBJSTORE_BUCKETS="one,two",
        OBJSTORE_REGION_STRICT="yes",
        OBJSTORE_INLINE_LIMIT_BYTES="8KiB",
        OBJSTORE_TRASH_RETENTION_S="2h",
        OBJSTORE_CONNECTIONS_MAX="12",
        OBJSTORE_TLS_CERT="/x.pem",
        OBJSTORE_LOG_LEVEL="WARNING",
        OBJSTORE_DEFAULT_STORAGE_CLASS="reduced_redundancy",
    )
    assert (settings.log.log_level, settings.s3.is_reduced) == ("warning", True)
    assert settings.storage.dirs == (Path("/a"), Path("/b"))
    assert settings.s3.buckets == ("one", "two")
    assert settings.s3.region_strict
    assert settings.storage.inline_limit_bytes == 8192
    assert settings.storage.trash_retention_s == 7200
    assert settings.listen.connections_max == 12
    assert settings.listen.tls_cert == Path("/x.pem")


def test_unknown_names_are_refused_with_the_nearest_known_one(tmp_path) -> None:
    """A misspelt setting that is silently ignored is how data ends up on the wrong disk."""
    text = causes(tmp_path, "adress = 'x'", OBJSTORE_LOG_LEVLE="info", PATH="/bin")
    assert "adress is not a setting (did you mean address?)" in text
    assert "OBJSTORE_LOG_LEVLE is not a setting (did you mean OBJSTORE_LOG_LEVEL?)" in text
    assert "PATH" not in text


def test_a_name_without_its_prefix_gets_every_setting_that_it_could_mean(tmp_path) -> None:
    """The closest spelling alone would turn the root secret key into the master key."""
    in_file, in_environment = (
        causes(tmp_path, "secret_key = 'x'"),
        causes(tmp_path, "", OBJSTORE_SECRET_KEY="x"),
    )
    assert "(did you mean root_secret_key or kms_secret_key?)" in in_file
    assert "(did you mean OBJSTORE_ROOT_SECRET_KEY or OBJSTORE_KMS_SECRET_KEY?)" in in_environment


def test_all_faults_of_all_sources_are_told_at_once(tmp_path) -> None:
    """Fixing one fault a restart is a poor way to spend a night."""
    text = causes(
        tmp_path,
        "workers = 'many'\ndirs = 5",
        {"idle_timeout_s": "soon"},
        OBJSTORE_DEV="perhaps",
        OBJSTORE_BLOCK_BYTES="4 parsecs",
    )
    for name in ("workers", "dirs", "--idle-timeout-s", "OBJSTORE_DEV", "OBJSTORE_BLOCK_BYTES"):
        assert name in text


def test_broken_and_missing_files_are_told_plainly(tmp_path) -> None:
    """The person sees the file and the fault, not a traceback."""
    assert "is not valid TOML" in causes(tmp_path, "address =")
    with pytest.raises(StartupError, match="cannot read the settings file"):
        load_settings(flags={}, environ={}, config_file=tmp_path / "missing.toml")


def test_keys_may_come_from_files(tmp_path) -> None:
    """Orchestrators hand secrets over as files; the first line counts, as editors add a line break."""
    secret = tmp_path / "secret"
    secret.write_text("s3cr3t-of-root\n", encoding="utf-8")
    access = tmp_path / "access"
    access.write_text("ROOT\n", encoding="utf-8")
    settings = load(
        tmp_path,
        OBJSTORE_ROOT_SECRET_KEY_FILE=str(secret),
        OBJSTORE_ROOT_ACCESS_KEY_FILE=str(access),
    )
    assert settings.access.root_secret_key.reveal() == "s3cr3t-of-root"
    assert settings.access.root_access_key == "ROOT"


def test_key_and_key_file_together_are_refused(tmp_path) -> None:
    """Nobody could tell which of the two is meant."""
    text = causes(tmp_path, OBJSTORE_ROOT_SECRET_KEY="a", OBJSTORE_ROOT_SECRET_KEY_FILE="/b")
    assert "are both set" in text


@pytest.mark.parametrize("end", ["\n", "\r\n", " ", "\N{NO-BREAK SPACE}"])
def test_keys_are_what_was_typed(tmp_path, end) -> None:
    """`echo secret | base64` keeps the line break: no client would ever sign with it."""
    secret = tmp_path / "secret"
    secret.write_text(f"bobs-secret{end}", encoding="utf-16")
    toml = f"""
    root_secret_key = \"\"\"s3cr3t{end}\"\"\"
    [[users]]
    name = "bob"
    access_key = "BOB"
    secret_key_file = "{secret}"
    """
    assert load(tmp_path, toml).access.root_secret_key.reveal() == "s3cr3t"
    assert load(tmp_path, toml).access.users[0].secret_key.reveal() == "bobs-secret"
    settings = load(tmp_path, OBJSTORE_ROOT_SECRET_KEY=f"s3cr3t{end}")
    assert settings.access.root_secret_key.reveal() == "s3cr3t"


def test_a_key_in_quotes_is_refused_unless_it_comes_from_a_file(tmp_path) -> None:
    """Env files keep quotes, and nobody can tell whether they are part of the key; the refusal does not show it."""
    text = causes(tmp_path, OBJSTORE_ROOT_SECRET_KEY='"s3cr3t"')
    assert "OBJSTORE_ROOT_SECRET_KEY: is in quotes" in text
    assert "s3cr3t" not in text
    secret = tmp_path / "secret"
    secret.write_text('"s3cr3t"\n', encoding="utf-8")
    settings = load(tmp_path, OBJSTORE_ROOT_SECRET_KEY_FILE=str(secret))
    assert settings.access.root_secret_key.reveal() == '"s3cr3t"'


def test_quotes_of_env_files_are_not_part_of_values(tmp_path) -> None:
    """`OBJSTORE_WORKERS="2"` in an env file of Docker arrives with its quotes."""
    settings = load(
        tmp_path,
        OBJSTORE_REGION='"eu-1"',
        OBJSTORE_WORKERS="'2'",
        OBJSTORE_REGION_STRICT='"yes"',
        OBJSTORE_BLOCK_BYTES='"4MiB"',
        OBJSTORE_IDLE_TIMEOUT_S='"5m"',
        OBJSTORE_BUCKETS='"one, two"',
        OBJSTORE_DOMAINS='"a.test","b.test"',
    )
    assert (settings.s3.region, settings.workers, settings.s3.region_strict) == ("eu-1", 2, True)
    assert settings.storage.block_bytes == 4 << 20
    assert settings.listen.idle_timeout_s == 300
    assert settings.s3.buckets == ("one", "two")
    assert settings.listen.domains == ("a.test", "b.test")


def test_what_kubernetes_says_of_a_service_is_no_setting(tmp_path) -> None:
    """It puts these into every container beside a Service called objstore: no pod would start. Slips are still found."""
    links = {
        "OBJSTORE_SERVICE_HOST": "10.96.7.21",
        "OBJSTORE_SERVICE_PORT": "9000",
        "OBJSTORE_SERVICE_PORT_S3_API": "9000",
        "OBJSTORE_PORT": "tcp://10.96.7.21:9000",
        "OBJSTORE_PORT_9000_TCP": "tcp://10.96.7.21:9000",
        "OBJSTORE_PORT_9000_TCP_ADDR": "10.96.7.21",
        "OBJSTORE_CONSOLE_SERVICE_HOST": "10.96.7.22",
        "OBJSTORE_CONSOLE_PORT": "tcp://10.96.7.22:9001",
    }
    assert load(tmp_path, **links) == load(tmp_path)
    assert "OBJSTORE_PORT is not a setting" in causes(tmp_path, OBJSTORE_PORT="9000")


def test_a_file_that_only_looks_right_is_refused_with_the_place(tmp_path) -> None:
    """The person cannot see a no-break space; an old code page would change the names of directories."""
    assert "line 2 has a no-break space" in causes(
        tmp_path, 'dev = true\nregion\N{NO-BREAK SPACE}= "a"'
    )
    file = tmp_path / "old.toml"
    file.write_bytes('region = "a"\ndirs = ["/größe"]'.encode("latin-1"))
    with pytest.raises(StartupError, match="line 2 is not in UTF-8"):
        load_settings(flags={}, environ={}, config_file=file)


def test_who_needs_few_settings_is_not_kept_by_others(tmp_path) -> None:
    """A health check may not be allowed to read the secrets that the settings name."""
    toml = 'address = "127.0.0.1:1"\nroot_secret_key_file = "/nowhere"'
    file = tmp_path / "objstore.toml"
    file.write_text(toml, encoding="utf-8")
    environ = {"OBJSTORE_CONFIG": str(file), "OBJSTORE_ROOT_ACCESS_KEY_FILE": "/nowhere"}
    settings = load_settings(flags={}, environ=environ, only=("address",))
    assert settings.listen.address == "127.0.0.1:1"


def test_only_keys_come_from_files(tmp_path) -> None:
    """`address_file` is a mistake, not a feature."""
    assert "address_file is not a setting" in causes(tmp_path, "address_file = 'x'")


def test_users_are_tables_with_a_secret_or_a_file(tmp_path) -> None:
    """Tests and small teams need users beside root without an admin call."""
    secret = tmp_path / "bob"
    secret.write_text("bobs-secret", encoding="utf-8")
    toml = f"""
    [[users]]
    name = "alice"
    access_key = "ALICE"
    secret_key = "alices-secret"
    [[users]]
    name = "bob"
    access_key = "BOB"
    secret_key_file = "{secret}"
    """
    alice, bob = load(tmp_path, toml).access.users
    assert (alice.name, alice.access_key, alice.secret_key.reveal()) == (
        "alice",
        "ALICE",
        "alices-secret",
    )
    assert bob.secret_key.reveal() == "bobs-secret"


@pytest.mark.parametrize(
    ("table", "complaint"),
    [
        ('name = "a"', "needs `name` and `access_key`"),
        ('name = "a"\naccess_key = "b"', "either `secret_key` or `secret_key_file`"),
        ('name = "a"\naccess_key = "b"\nsecert_key = "c"', "did you mean secret_key?"),
        ('name = "a"\naccess_key = "b"\nsecret_key_file = "/nowhere"', "cannot read /nowhere"),
    ],
)
def test_faulty_users_are_refused_without_showing_secrets(tmp_path, table, complaint) -> None:
    """The complaint goes to a log; it names the entry, never its secret."""
    text = causes(tmp_path, f"[[users]]\n{table}")
    assert complaint in text
    assert '"c"' not in text
