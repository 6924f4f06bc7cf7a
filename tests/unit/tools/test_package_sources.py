"""Which of the settings of pip and uv hold for the set-up, and which were made for something else."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest


@pytest.fixture
def machine(tmp_path, monkeypatch) -> Path:
    """A home with no settings but those that the test writes; return its folder of settings."""
    import package_sources

    for name in list(package_sources.os.environ):
        if name.startswith(("PIP_", "UV_")) or name in {"SSL_CERT_FILE", "HTTPS_PROXY"}:
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "settings"))
    monkeypatch.setenv("XDG_CONFIG_DIRS", str(tmp_path / "none"))
    for program in ("pip", "uv"):
        (tmp_path / "settings" / program).mkdir(parents=True)
    return tmp_path / "settings"


def test_sources_of_pip_hold_for_uv(machine, monkeypatch) -> None:
    """A company's index and certificates are configured once, for pip; uv does not read that by itself."""
    import package_sources

    # Editors on other systems put a mark of the encoding first.
    (machine / "pip" / "pip.conf").write_text(
        "\ufeff[global]\nindex-url = https://from-file/simple\ncert = /ca.pem\n"
        "[install]\ntrusted_host = a\n  b\nuser = true\n",
        encoding="utf-8",
    )
    monkeypatch.setenv("PIP_FIND_LINKS", f"{machine} /not/there")
    settings = package_sources.pip_settings()
    assert package_sources.uv_settings(settings) == {
        "index-url": "https://from-file/simple",
        "find-links": [str(machine)],
        "allow-insecure-host": ["a", "b"],
    }
    assert package_sources.uv_environment(settings)["SSL_CERT_FILE"] == "/ca.pem"
    monkeypatch.setenv("PIP_INDEX_URL", "https://from-environment/simple")
    assert package_sources.pip_settings()["index-url"] == "https://from-environment/simple"


def test_own_sources_of_uv_win_over_those_of_pip(machine) -> None:
    """Whoever configured uv meant uv; what is not about sources belongs to their other projects."""
    import package_sources

    (machine / "uv" / "uv.toml").write_text(
        'exclude-newer = "2024-01-01"\nindex-url = "https://uv/simple"\n'
        '[pip]\nrequire-hashes = true\nno-index = true\n[[index]]\nname = "x"\nurl = "https://x/"\n',
        encoding="utf-8",
    )
    found = package_sources.uv_settings({"index-url": "https://pip/simple"})
    assert found == {
        "index-url": "https://uv/simple",
        "no-index": True,
        "index": [{"name": "x", "url": "https://x/"}],
    }
    written = "".join(f"{name} = {package_sources.as_toml(found[name])}\n" for name in found)
    assert tomllib.loads(written) == found


def test_settings_for_other_projects_do_not_arrive(machine, monkeypatch) -> None:
    """Each of these, set once for something else, would stop the set-up or put the packages elsewhere."""
    import package_sources

    foreign = "PIP_REQUIRE_VIRTUALENV PIP_USER PIP_PREFIX UV_REQUIRE_HASHES UV_EXCLUDE_NEWER UV_PYTHON PYTHONHOME"
    for name in [*foreign.split(), "UV_INDEX_COMPANY_PASSWORD", "UV_DEFAULT_INDEX", "https_proxy"]:
        monkeypatch.setenv(name, "1")
    environment = package_sources.uv_environment({})
    assert not set(foreign.split()) & {*environment, *package_sources.pip_environment({})}
    assert {"UV_INDEX_COMPANY_PASSWORD", "UV_DEFAULT_INDEX", "https_proxy"} <= set(environment)


def test_a_file_that_cannot_be_read_is_named(machine, capsys) -> None:
    """A traceback of the set-up would not say whose file is wrong."""
    import package_sources

    (machine / "pip" / "pip.conf").write_text("index-url = x", encoding="utf-8")
    (machine / "uv" / "uv.toml").write_text("index-url = x", encoding="utf-8")
    assert package_sources.uv_settings(package_sources.pip_settings()) == {}
    told = capsys.readouterr().err
    assert "pip.conf, which cannot be read" in told
    assert "uv.toml, which cannot be read" in told
