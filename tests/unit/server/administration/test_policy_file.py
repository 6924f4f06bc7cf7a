"""Policy documents from files and standard input."""

from __future__ import annotations

from tests.unit.server.administration.test_names_and_listings import document


def test_policy_files_in_any_common_encoding(command, http_server, name, tmp_path):
    """Notepad and PowerShell add a BOM, CRLF or UTF-16."""
    command(f"bucket add {name}")
    text = document(name, Principal="*")
    for encoding, prefix in (("utf-8-sig", ""), ("utf-16", ""), ("utf-8", "\n  ")):
        data = (prefix + text).replace("\n", "\r\n").encode(encoding)
        (tmp_path / "p.json").write_bytes(data)
        for source in ("p.json", "-"):
            assert command(f"bucket policy {name} {source}", stdin=data).return_value == 0
            assert http_server.client().get_bucket_policy(Bucket=name)["Policy"] == text
    for data in (b"", b" \n", text.encode("latin-1"), text.encode("utf-16-le")):
        (tmp_path / "p.json").write_bytes(data)
        assert "p.json: " in command(f"bucket policy {name} p.json").stderr
    assert command(f"bucket policy {name}").stdout == f"{text}\n"
