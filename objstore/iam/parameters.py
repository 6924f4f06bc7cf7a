"""Parameter parsing for IAM and STS requests, such as `UserName=ann&Tags.member.1.Key=team`."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from objstore.iam.errors import InvalidInput, ValidationError
from objstore.model.objects import Tags

__all__ = ["OIDC_NAME_PREFIX", "PAGE_ITEMS_MAX", "TAGS_MAX", "Parameters"]

PAGE_ITEMS_MAX: Final = 1000
TAGS_MAX: Final = 50
_PAGE_ITEMS: Final = 100
_TAG_KEY_CHARACTERS_MAX: Final = 128
_TAG_VALUE_CHARACTERS_MAX: Final = 256
_TAG_PUNCTUATION: Final = "_.:/=+-@"
_NAME: Final = re.compile(r"[\w+=,.@-]{1,128}", re.ASCII)
_NAMES: Final = frozenset(
    {"UserName", "NewUserName", "GroupName", "NewGroupName", "RoleName", "PolicyName"}
)
_NUMBERS: Final = frozenset({"MaxItems", "DurationSeconds", "MaxSessionDuration"})
_NUMBER: Final = re.compile(r"[0-9]{0,18}")
_PATH: Final = re.compile(r"/(?:[!-~]+/)?", re.ASCII)
OIDC_NAME_PREFIX: Final = "oidc:"
"""Starts a `UserName` that selects the access keys of OIDC users. `permission.require` rejects it in other actions."""
_NEVER_VALID: Final = re.compile(r"[\x00\ud800-\udfff]")
_NOT_IN_XML: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")
"""SDKs cannot parse a response with one of these, so a single description would break a whole listing."""
_CHARACTERS_MAX: Final = {
    **dict.fromkeys(_NAMES, 128),
    **dict.fromkeys(("Path", "NewPath", "PathPrefix"), 512),
    **dict.fromkeys(("PolicyDocument", "AssumeRolePolicyDocument", "Policy"), 131_072),
    "Description": 1000,
    # Token validation has its own, lower limit.
    **dict.fromkeys(("WebIdentityToken", "WebIdentityAccessToken", "Token"), 131_072),
}
"""AWS's length limits."""
_OTHER_CHARACTERS_MAX: Final = 2048
"""AWS's limit for an ARN, the longest of the remaining parameters."""
_NEW_NAME_CHARACTERS_MAX: Final = {"UserName": 64, "NewUserName": 64, "RoleName": 64}


class Parameters:
    """Validated access to the parameters of one request, with AWS's error codes."""

    def __init__(self, values: Mapping[str, str]) -> None:
        """Apply the limits that hold for every action. Raises `ValidationError`."""
        self._values = values
        for name, value in values.items():
            _validate(name, value)
            if name in _NAMES and not (name == "UserName" and value.startswith(OIDC_NAME_PREFIX)):
                self.name(name)  # An empty name must not fall back to the caller.

    def get(self, name: str) -> str | None:
        return self._values.get(name)

    def names(self) -> Iterable[str]:
        return self._values.keys()

    def text(self, name: str) -> str:
        """Return a required parameter."""
        value = self._values.get(name)
        if not value:
            raise ValidationError(f"The request must contain the parameter {name}.")
        return value

    def name(self, name: str) -> str:
        """Return a required name, after checking its characters."""
        value = self.text(name)
        if _NAME.fullmatch(value) is None:
            raise ValidationError(
                f"The specified value for {name} is invalid. It must contain only alphanumeric characters and/or the "
                "following: +=,.@_-"
            )
        return value

    def new_name(self, name: str) -> str:
        """Return the name for a new user, group or role. Existing ones may have longer names."""
        value = self.name(name)
        _require_length(name, value, _NEW_NAME_CHARACTERS_MAX.get(name, _CHARACTERS_MAX[name]))
        return value

    def choice(self, name: str, choices: Sequence[str]) -> str | None:
        """Return one of a fixed set of values, or None if the parameter is absent."""
        value = self._values.get(name)
        if value and value not in choices:
            raise ValidationError(f"{name} must be one of: {', '.join(choices)}.")
        return value or None

    def flag(self, name: str) -> bool:
        """Return a boolean that is false by default."""
        value = self._values.get(name, "false").lower()
        if value not in {"true", "false"}:
            raise ValidationError(f"{name} must be true or false.")
        return value == "true"

    def path_prefix(self) -> str:
        prefix = self._values.get("PathPrefix") or "/"
        if not prefix.startswith("/"):
            raise ValidationError("PathPrefix must begin with /.")
        return prefix

    def path(self, name: str = "Path", default: str = "/") -> str:
        path = self._values.get(name, default)
        if _PATH.fullmatch(path) is None:
            raise ValidationError("The specified value for path is invalid.")
        return path

    def members(self, name: str, field: str = "") -> list[str]:
        """Return the values of a list parameter, or one field of each of its elements."""
        found: list[str] = []
        suffix = f".{field}" if field else ""
        while (value := self._values.get(f"{name}.member.{len(found) + 1}{suffix}")) is not None:
            found.append(value)
        return found

    def tags(self) -> Tags:
        """Return the tags in the request. Condition keys ignore the case of tag keys, so the duplicate check does too."""
        tags: list[tuple[str, str]] = []
        while (key := self._values.get(f"Tags.member.{len(tags) + 1}.Key")) is not None:
            tags.append((key, self._values.get(f"Tags.member.{len(tags) + 1}.Value", "")))
        if len(tags) > TAGS_MAX:
            raise InvalidInput(f"A request can have at most {TAGS_MAX} tags.")
        for number, (key, value) in enumerate(tags, 1):
            _validate_tag(f"Tags.member.{number}", key, value)
        if len({key.lower() for key, _ in tags}) != len(tags):
            raise InvalidInput("Duplicate tag keys found. Tag keys are case insensitive.")
        return tuple(tags)

    def page(self) -> tuple[str, int]:
        """Return the marker and the page size of a list action."""
        text = self._values.get("MaxItems", str(_PAGE_ITEMS))
        if not text.isdecimal() or not 1 <= int(text) <= PAGE_ITEMS_MAX:
            raise ValidationError(f"MaxItems must be a number from 1 to {PAGE_ITEMS_MAX}.")
        return self._values.get("Marker", ""), int(text)


def _validate(name: str, value: str) -> None:
    shown = ascii(name[:64])[1:-1]
    _require_length(shown, value, _CHARACTERS_MAX.get(name, _OTHER_CHARACTERS_MAX))
    forbidden = _NOT_IN_XML.search(value) if name == "Description" else None
    if found := forbidden or _NEVER_VALID.search(value):
        raise ValidationError(f"{shown} must not contain the character U+{ord(found[0]):04X}.")
    if name in _NUMBERS and _NUMBER.fullmatch(value) is None:
        raise ValidationError(f"{name} must be a number of at most 18 digits 0 to 9.")


def _require_length(name: str, value: str, limit: int) -> None:
    if len(value) > limit:
        raise ValidationError(f"{name} has {len(value)} characters; the maximum is {limit}.")


def _validate_tag(name: str, key: str, value: str) -> None:
    if not key:
        raise ValidationError(f"{name}.Key must not be empty.")
    _require_length(f"{name}.Key", key, _TAG_KEY_CHARACTERS_MAX)
    _require_length(f"{name}.Value", value, _TAG_VALUE_CHARACTERS_MAX)
    for character in key + value:
        if unicodedata.category(character)[0] not in "LZN" and character not in _TAG_PUNCTUATION:
            raise ValidationError(
                f"{name} contains {character!a}. Tags can contain letters, numbers, spaces and {_TAG_PUNCTUATION}"
            )
    if key.lower().startswith("aws:"):
        raise InvalidInput(f"{name}.Key must not begin with the reserved prefix aws:")
