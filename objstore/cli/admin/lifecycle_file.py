"""Lifecycle rule files: S3's XML, the JSON of the AWS CLI and that of `mc ilm rule export`, in any common encoding.

JSON is translated to XML name by name, and the server validates the result.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final, NamedTuple
from xml.parsers import expat

from objstore.config.text import decode, name_odd_character, plain
from objstore.s3.configurations.aws_json import from_json, to_xml, unique_members

__all__ = ["RuleFile", "read_rule_file"]

_DECLARATION: Final = re.compile(r"^<\?xml[^>]*\?>")
_WRAPPERS: Final = ("LifecycleConfiguration", "config")
"""The input of `aws --cli-input-json`, and the output of `mc --json`."""
_MINIMUM_SIZE: Final = "TransitionDefaultMinimumObjectSize"


class RuleFile(NamedTuple):
    """The parameters of a dry run that a file provides."""

    rules: str
    minimum_size: str | None = None


def read_rule_file(data: bytes) -> RuleFile:
    """Return the rules as XML. Raises `ValueError` with the cause and, for a syntax error, the line."""
    text = decode(data)
    document = plain(text)
    if not document:
        raise ValueError("the file is empty")
    skipped = text[: text.index(document)].count("\n")
    try:
        if document.startswith("<"):
            return RuleFile(_checked_xml(document))
        return _from_json(json.loads(document, object_pairs_hook=unique_members))
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    except json.JSONDecodeError as error:
        line = error.lineno + skipped
        cause = f"invalid JSON: {error.msg}"
    except expat.ExpatError as error:
        line = error.lineno + skipped
        cause = f"invalid XML: {expat.ErrorString(error.code)}"
    raise ValueError(f"line {line}: {cause}{name_odd_character(text, line)}")


def _checked_xml(document: str) -> str:
    """Drop the declaration, because the text is already decoded."""
    declaration = _DECLARATION.match(document)
    if declaration is not None:
        document = "\n" * declaration[0].count("\n") + document[declaration.end() :]
    expat.ParserCreate().Parse(document, True)
    return document


def _from_json(document: Any) -> RuleFile:
    top = document if isinstance(document, dict) else {}
    inner = next((top[name] for name in _WRAPPERS if name in top), top)
    if not isinstance(inner, dict) or not isinstance(inner.get("Rules"), list):
        raise ValueError('the JSON must be an object with a list "Rules"')  # noqa: TRY004 - a file's content
    for rule in inner["Rules"]:
        if isinstance(rule, dict) and rule.get("Filter") is None and rule.get("Prefix") is None:
            rule["Filter"] = {}  # mc omits an empty filter
    minimum_size = top.pop(_MINIMUM_SIZE, None)
    return RuleFile(to_xml(from_json("LifecycleConfiguration", inner, "lifecycle")), minimum_size)
