"""Parsing of policy documents into compiled statements. Errors name the invalid element (`docs/s3-rules.md` rule 6.3.1).

The `compile_*` functions also load stored policies, so they must accept whatever a released version accepted. Violations of
checks that were added later are only reported in `Policy.unsupported`, and `require_supported` turns them into an error when a
policy is saved.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, NoReturn

from msgspec import structs

from objstore.model.errors import MalformedPolicy
from objstore.model.limits import BUCKET_POLICY_BYTES_MAX
from objstore.policy.conditions import Condition, UnknownOperator, compile_condition
from objstore.policy.enforceability import actions_matching, fits, listed, unenforceable_parts
from objstore.policy.minio import is_admin_action
from objstore.policy.minio_actions import admin_equivalents
from objstore.policy.minio_statements import Widening
from objstore.policy.patterns import Patterns, no_values
from objstore.policy.public import is_public
from objstore.policy.statement import EVERYONE, Policy, Statement
from objstore.policy.vocabulary import BUCKET_ACTIONS, OBJECT_ACTIONS

__all__ = [
    "ANONYMOUS_SID",
    "BUCKET_ARN",
    "compile_bucket_policy",
    "compile_identity_policy",
    "compile_trust_policy",
    "require_supported",
    "widened",
]

BUCKET_ARN: Final = "arn:aws:s3:::"
ANONYMOUS_SID: Final = "ImportedFromMinioForAnonymous"
"""The `Sid` prefix that restricts a bucket policy statement to unsigned requests, which is how MinIO applies bucket policies.

A `Condition` is not used for this, because `mc anonymous set none` does not remove statements that have a condition.
"""
_IS_ANONYMOUS: Final = Condition("aws:principaltype", lambda found, _: found == ("Anonymous",))

_VERSION_WITH_VARIABLES: Final = "2012-10-17"
_VERSIONS: Final = (_VERSION_WITH_VARIABLES, "2008-10-17")
_FIELDS: Final = frozenset({"Version", "Id", "Statement"})
_STATEMENT_FIELDS: Final = frozenset(
    {"Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction"}
    | {"Resource", "NotResource", "Condition"}
)
_EFFECTS: Final = {"Allow": True, "Deny": False}
_ACCOUNT: Final = re.compile(r"[0-9]{12}", re.ASCII)
_AWS_PRINCIPAL: Final = re.compile(
    r"arn:aws[a-z-]*:(?:iam::[0-9]{12}:(?:root|(?:user|role)/[!-~]+)"
    r"|sts::[0-9]{12}:(?:assumed-role|federated-user)/[!-~]+)",
    re.ASCII,
)
_CANONICAL_ID: Final = re.compile(r"[0-9a-f]{64}", re.ASCII)
_SERVICE: Final = re.compile(r"[a-z0-9.-]+\.amazonaws\.com", re.ASCII)
_PROVIDER: Final = re.compile(r"[!-~]+", re.ASCII)
_ACTION: Final = re.compile(r"\*|[A-Za-z0-9-]+:[A-Za-z0-9*?]+", re.ASCII)
_UNKNOWN_ACTION: Final = "Policy has invalid action"
_UNKNOWN_RESOURCE: Final = "Policy has invalid resource"
_NOT_JSON: Final = "Policies must be valid JSON and the first byte must be '{'"
_MESSAGE_CHARACTERS_MAX: Final = 400
_SYNTAX: Final = "Invalid policy syntax."


def compile_bucket_policy(text: bytes, bucket: str, *, is_list: bool = False) -> Policy:
    """Compile a bucket policy. Raises `MalformedPolicy`.

    `is_list` means that the policy was generated from an access control list (ACL), so the size limit does not apply.
    """
    if not is_list and len(text) > BUCKET_POLICY_BYTES_MAX:
        _fail("Policy exceeds the maximum allowed document size.", f"{len(text)} bytes")
    document = _read(text)
    if not text.startswith(b"{"):
        _fail(_NOT_JSON, "Policy: line 1, column 1: white space before the first '{'")
    policy = _compile(document, partial(_BucketStatement, bucket=bucket))
    statements = tuple(
        structs.replace(one, conditions=(_IS_ANONYMOUS, *one.conditions))
        if one.sid.startswith(ANONYMOUS_SID)
        else one
        for one in policy.statements
    )
    return replace(
        policy, statements=statements, is_public=is_public(listed(document["Statement"]))
    )


def compile_identity_policy(text: bytes) -> Policy:
    """Compile the policy of a user, group, role or session. Raises `MalformedPolicy`."""
    return _compile(_read(text), _StatementReader)


def compile_trust_policy(text: bytes) -> Policy:
    """Compile a role's trust policy, which lists the principals that may assume it. Raises `MalformedPolicy`."""
    return _compile(_read(text), _TrustStatement)


def widened(policy: Policy, text: bytes, widen: Widening | None) -> Policy:
    """Return a policy, compiled from `text`, with its restrictions as wide as on MinIO. Statements keep their numbers."""
    if widen is None:
        return policy
    document, statements = _read(text), []
    has_variables = document.get("Version") == _VERSION_WITH_VARIABLES
    for old, written in zip(policy.statements, listed(document["Statement"]), strict=True):
        if _IS_ANONYMOUS in old.conditions:  # The import has translated it.
            statements.append(old)
            continue
        for part in widen(written):
            rest = {name: value for name, value in part.items() if not name.endswith("Principal")}
            new = (
                old if part is written else _StatementReader(rest, old.number, has_variables).read()
            )
            if old.aliases is not None and not old.is_allow:
                new = structs.replace(new, equivalents=admin_equivalents(old.aliases))
            statements.append(
                structs.replace(
                    new,
                    sid=old.sid,
                    principals=old.principals,
                    excludes_principals=old.excludes_principals,
                )
            )
    return replace(policy, statements=tuple(statements))


def require_supported(policy: Policy) -> Policy:
    """Check a policy before it is saved, and return it. Raises `MalformedPolicy` if this server cannot enforce all of it."""
    for part in policy.unsupported:
        element, _, problem = part.partition(": ")
        _fail(problem, element)
    return policy


def _fail(text: str, element: str) -> NoReturn:
    raise MalformedPolicy(_quotable(text), detail=_quotable(element))


def _quotable(text: str) -> str:
    """Shorten an error message that quotes a policy document, and escape characters that XML or a terminal cannot carry."""
    return "".join(
        letter if letter.isprintable() else letter.encode("unicode_escape").decode()
        for letter in text[:_MESSAGE_CHARACTERS_MAX]
    )


def _read(text: bytes) -> dict[str, Any]:
    """Parse a policy's JSON text. A duplicate key in a JSON object is an error, because it is unclear which value is meant."""
    try:
        document = json.loads(text.decode("utf-8"), object_pairs_hook=_members)
    except json.JSONDecodeError as error:
        _fail(_NOT_JSON, f"Policy: line {error.lineno}, column {error.colno}: {error.msg}")
    except UnicodeDecodeError:
        _fail(_NOT_JSON, "Policy: the text is not UTF-8")
    except RecursionError:
        _fail(_NOT_JSON, "Policy: the document is nested too deeply")
    except ValueError as error:
        _fail(_NOT_JSON, f"Policy: {error}")
    if not isinstance(document, dict):
        _fail(_NOT_JSON, "Policy: the document is not a JSON object")
    return document


def _members(pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        name = Counter(name for name, _ in pairs).most_common(1)[0][0]
        raise ValueError(f"the member {name} occurs twice in one object")
    return members


def _compile(
    document: Mapping[str, Any], reader: Callable[[Any, int, bool], _StatementReader]
) -> Policy:
    for name in document:
        if name not in _FIELDS:
            _fail(f"Unknown field {name}", name)
    version = document.get("Version", "2008-10-17")
    if version not in _VERSIONS:
        _fail("The policy must contain a valid version string", "Version")
    if "Statement" not in document:
        _fail("Missing required field Statement", "Statement")
    found = listed(document["Statement"])
    if not found:
        _fail("Could not parse the policy: Statement is empty!", "Statement")
    readers = [
        reader(member, number, version == _VERSION_WITH_VARIABLES)
        for number, member in enumerate(found)
    ]
    statements = tuple(one.read() for one in readers)
    sids = [statement.sid for statement in statements if statement.sid]
    if len(set(sids)) != len(sids):
        _fail("Statement IDs (SID) in a single policy must be unique.", "Sid")
    unsupported = (
        part
        for one, statement in zip(readers, statements, strict=True)
        for part in one.unsupported(statement)
    )
    return Policy(statements, unsupported=tuple(unsupported))


class _StatementReader:
    """Parses and validates one statement of an identity policy. Subclasses do the same for bucket and trust policies."""

    def __init__(self, statement: Any, number: int, has_variables: bool) -> None:  # noqa: FBT001 - called by `_compile` only
        self._number = number
        self._has_variables = has_variables
        if not isinstance(statement, dict):
            _fail(_SYNTAX, self._element())
        self._statement: dict[str, Any] = statement

    def read(self) -> Statement:
        for name in self._statement:
            if name not in _STATEMENT_FIELDS:
                _fail(f"Unknown field {name}", self._element(name))
        sid = self._statement.get("Sid", "")
        if not isinstance(sid, str):
            _fail(_SYNTAX, self._element("Sid"))
        effect = self._required("Effect")
        if not isinstance(effect, str) or effect not in _EFFECTS:
            _fail(f"Invalid effect: {effect}", self._element("Effect"))
        principals = self._principals()
        actions, excludes_actions = self._texts("Action")
        self._check_actions(actions)
        resources, excludes_resources = self._texts("Resource")
        self._check_resources(resources)
        if not (excludes_actions or excludes_resources):
            self._check_combination(actions, resources)
        aliases = [] if excludes_actions else list(filter(is_admin_action, actions))
        return Statement(
            number=self._number,
            sid=sid,
            is_allow=_EFFECTS[effect],
            principals=principals,
            excludes_principals="NotPrincipal" in self._statement,
            actions=Patterns(actions, folds_case=True),
            excludes_actions=excludes_actions,
            resources=Patterns(resources, has_variables=self._has_variables),
            excludes_resources=excludes_resources,
            conditions=tuple(self._conditions()),
            aliases=Patterns(aliases, folds_case=True) if aliases else None,
        )

    def unsupported(self, statement: Statement) -> Iterable[str]:
        """Return an error message for each part of the statement that this server cannot enforce, such as an unknown variable."""
        found = unenforceable_parts(
            self._statement,
            statement,
            has_variables=self._has_variables,
            is_trust=isinstance(self, _TrustStatement),
        )
        return (_quotable(f"{self._element(name)}: {problem}.") for name, problem in found)

    def _element(self, name: str = "") -> str:
        """Return the path of a statement element for error messages, such as `Statement[0].Action`."""
        return f"Statement[{self._number}]" + (f".{name}" if name else "")

    def _required(self, name: str) -> Any:
        if name not in self._statement:
            _fail(f"Missing required field {name}", self._element(name))
        return self._statement[name]

    def _texts(self, name: str) -> tuple[list[str], bool]:
        """Read a statement element such as `Action`, or its `Not` form. Return its strings and whether it is negated."""
        inverse = f"Not{name}"
        if inverse in self._statement and name in self._statement:
            _fail(_SYNTAX, self._element(inverse))
        is_inverse = inverse in self._statement
        found = listed(self._required(inverse if is_inverse else name))
        if not found or not all(isinstance(text, str) for text in found):
            _fail(_SYNTAX, self._element(inverse if is_inverse else name))
        return found, is_inverse

    def _conditions(self) -> Iterable[Condition]:
        block = self._statement.get("Condition", {})
        if not isinstance(block, dict):
            _fail(_SYNTAX, self._element("Condition"))
        for operator, keys in block.items():
            if not isinstance(keys, dict) or not keys:
                _fail(_SYNTAX, self._element(f"Condition.{operator}"))
            for key, values in keys.items():
                yield self._condition(operator, key, listed(values))

    def _condition(self, operator: str, key: str, values: Sequence[Any]) -> Condition:
        element = self._element(f"Condition.{operator}.{key}")
        if ":" not in key:
            _fail("Policy has an invalid condition key", element)
        if not values or not all(isinstance(value, (str, int, float)) for value in values):
            _fail(_SYNTAX, element)
        texts = [value if isinstance(value, str) else json.dumps(value) for value in values]
        try:
            return compile_condition(operator, key, texts, has_variables=self._has_variables)
        except UnknownOperator:
            _fail(f"Invalid Condition type : {operator}", self._element(f"Condition.{operator}"))
        except ValueError:
            is_address = "ipaddress" in operator.lower()
            what = (
                "Invalid IP address in Conditions" if is_address else "Invalid value in Conditions"
            )
            _fail(what, element)

    def _named_principals(self) -> frozenset[str]:
        is_inverse = "NotPrincipal" in self._statement
        name = "NotPrincipal" if is_inverse else "Principal"
        if is_inverse and "Principal" in self._statement:
            _fail(_SYNTAX, self._element(name))
        found = self._required(name)
        if found == EVERYONE:
            return frozenset({EVERYONE})
        if not isinstance(found, dict) or not found:
            self._fail_principal(name, found)
        names: set[str] = set()
        for kind, values in found.items():
            read = _PRINCIPALS.get(kind)
            for value in listed(values) or [None]:
                canonical = read(value) if read and isinstance(value, str) else None
                if canonical is None:
                    self._fail_principal(f"{name}.{kind}", value)
                # Older versions stored `"Federated": "*"`, which must not admit IAM principals.
                is_inert = (kind, value, self._statement["Effect"]) == (
                    "Federated",
                    EVERYONE,
                    "Allow",
                )
                names.add("" if is_inert and not is_inverse else canonical)
        return frozenset(names)

    def _fail_principal(self, name: str, value: object) -> NoReturn:
        _fail("Invalid principal in policy", f"{self._element(name)}: {json.dumps(value)[:200]}")

    # --- hooks for resource policies

    def _principals(self) -> frozenset[str] | None:
        for name in ("Principal", "NotPrincipal"):
            if name in self._statement:
                _fail("Policy document should not specify a principal.", self._element(name))
        return None

    def _check_actions(self, actions: Sequence[str]) -> None:
        for action in actions:
            if _ACTION.fullmatch(action) is None:
                _fail(_UNKNOWN_ACTION, f"{self._element('Action')}: {action}")

    def _check_resources(self, resources: Sequence[str]) -> None:
        for resource in resources:
            if resource != "*" and not resource.startswith("arn:"):
                _fail(_UNKNOWN_RESOURCE, f"{self._element('Resource')}: {resource}")

    def _check_combination(self, actions: Sequence[str], resources: Sequence[str]) -> None:
        """Check that the statement's actions can apply to its resources. A hook for subclasses.

        It does nothing for identity policies, because those may name the actions and resources of any AWS service.
        """


class _BucketStatement(_StatementReader):
    """Parses and validates one statement of a bucket policy."""

    def __init__(self, statement: Any, number: int, has_variables: bool, bucket: str) -> None:  # noqa: FBT001 - as above
        super().__init__(statement, number, has_variables)
        self._bucket = BUCKET_ARN + bucket

    def _principals(self) -> frozenset[str]:
        return self._named_principals()

    def _check_actions(self, actions: Sequence[str]) -> None:
        for action in actions:
            if actions_matching(action).isdisjoint(BUCKET_ACTIONS | OBJECT_ACTIONS):
                _fail(_UNKNOWN_ACTION, f"{self._element('Action')}: {action[:200]}")

    def _check_resources(self, resources: Sequence[str]) -> None:
        for resource in resources:
            name = resource.partition("/")[0]
            is_here = name.startswith(BUCKET_ARN) and Patterns([name]).matches(
                self._bucket, no_values
            )
            if not is_here:
                _fail(_UNKNOWN_RESOURCE, f"{self._element('Resource')}: {resource[:200]}")

    def _check_combination(self, actions: Sequence[str], resources: Sequence[str]) -> None:
        for action in actions:
            if not fits(action, resources):
                _fail(
                    "Action does not apply to any resource(s) in statement",
                    f"{self._element('Action')}: {action[:200]}",
                )


class _TrustStatement(_StatementReader):
    """Parses and validates one statement of a role's trust policy."""

    def __init__(self, statement: Any, number: int, has_variables: bool) -> None:  # noqa: FBT001 - as above
        super().__init__(statement, number, has_variables)
        for name in ("Resource", "NotResource"):
            if name in self._statement:
                _fail("Has prohibited field Resource", self._element(name))
        self._statement = {**self._statement, "Resource": "*"}

    def _principals(self) -> frozenset[str]:
        return self._named_principals()


# --- principals


def _aws(value: str) -> str | None:
    """Validate a value of `Principal.AWS` and return it, or None if it is invalid. An account ID is converted to its root ARN."""
    if value == EVERYONE or _AWS_PRINCIPAL.fullmatch(value):
        return value
    return f"arn:aws:iam::{value}:root" if _ACCOUNT.fullmatch(value) else None


def _matching(form: re.Pattern[str]) -> Callable[[str], str | None]:
    return lambda value: value if form.fullmatch(value) else None


_PRINCIPALS: Final[Mapping[str, Callable[[str], str | None]]] = {
    "AWS": _aws,
    "CanonicalUser": _matching(_CANONICAL_ID),
    "Service": _matching(_SERVICE),
    "Federated": _matching(_PROVIDER),
}
