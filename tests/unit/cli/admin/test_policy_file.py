"""Policy documents from files and standard input."""

from __future__ import annotations

from tests.unit.cli.admin.test_names_and_listings import document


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


def test_policy_errors_point_into_the_file(command, name, tmp_path):
    """Leading blank lines are not sent to the server, but the editor counts them."""
    command(f"bucket add {name}")
    for line in (f"bucket policy {name} p.json", f"policy add {name} p.json"):
        for text, expected in (
            ('\n\n  {"Statement" []}', "line 3, column 16"),
            ('\r\n{\r\n "Statement": [1 2]}', "line 3, column 18"),
            ("{\n \u201cStatement\u201d: []}", "left double quotation mark"),
            ('{"Statement": [{"Effect": "Alow"}]}', "Statement[0].Effect"),
        ):
            (tmp_path / "p.json").write_bytes(text.encode())
            said = command(line).stderr
            assert "p.json: " in said
            assert expected in said
