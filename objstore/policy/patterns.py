"""Policy patterns with wildcards and variables, such as `arn:aws:s3:::box/${aws:username}/*`.

`*` matches any characters, including `/`, and `?` matches one. A variable is replaced by its value in the request, which is
matched literally. `${*}`, `${?}` and `${$}` are the literal characters (`docs/s3-rules.md` rule 6.3.4).

A list of patterns is compiled into one matcher. It tries exact matches and prefixes first, because ordinary policies use those.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple, Self, TypeAlias

__all__ = [
    "Lookup",
    "Patterns",
    "UncertainValues",
    "example_of",
    "no_values",
    "split_arn",
    "variables_in",
]

Lookup: TypeAlias = Callable[[str], "tuple[str, ...] | None"]
"""A function that returns a request's values for a condition key (in lower case), or None if the request has none."""


def no_values(_key: str) -> None:
    """A condition key lookup that always returns None, for matching patterns without a request."""


class UncertainValues(tuple[str, ...]):  # noqa: SLOT001 - a tuple cannot have slots
    """The values of a condition key, together with others that the caller may or may not have."""

    possible: frozenset[str]

    def __new__(cls, certain: Sequence[str], possible: Sequence[str] = ()) -> Self:
        values = super().__new__(cls, certain)
        values.possible = frozenset(possible).difference(certain)
        return values


class _Any:
    """The token for `*` or `?` in a parsed pattern. This is not an enum, because enum members are slow to hash."""

    __slots__ = ()


_MANY: Final = _Any()
_ONE: Final = _Any()
_WILDCARDS: Final = {"*": _MANY, "?": _ONE}


class _Variable(NamedTuple):
    """A policy variable such as `${aws:username}`, with its optional default value."""

    name: str
    default: str | None


_Token: TypeAlias = str | _Any | _Variable

_VARIABLE: Final = re.compile(r"\$\{([^{}]*)\}")
_DEFAULT: Final = re.compile(r"([^,]*),\s*'([^']*)'\s*")
_ITSELF: Final = frozenset("*?$")


class Patterns:
    """A compiled list of patterns, which matches a string if any of them does."""

    __slots__ = ("_equal", "_folds_case", "_globs", "_prefixes", "_templates", "texts")

    def __init__(
        self,
        texts: Iterable[str],
        *,
        has_wildcards: bool = True,
        has_variables: bool = False,
        folds_case: bool = False,
    ) -> None:
        self.texts = tuple(texts)
        equal: set[str] = set()
        prefixes: list[str] = []
        globs: list[_Glob] = []
        templates: list[_Template] = []
        for text in self.texts:
            tokens = _tokens(
                text.lower() if folds_case else text,
                has_wildcards=has_wildcards,
                has_variables=has_variables,
            )
            if any(isinstance(token, _Variable) for token in tokens):
                templates.append(_Template(tokens, folds_case=folds_case))
            elif all(isinstance(token, str) for token in tokens):
                equal.add("".join(map(str, tokens)))
            elif len(tokens) <= 2 and tokens[-1] is _MANY and tokens[0] is not _ONE:
                prefixes.append(str(tokens[0]) if len(tokens) == 2 else "")
            else:
                globs.append(_glob(tokens))
        self._equal = frozenset(equal)
        self._prefixes = tuple(prefixes)
        self._globs = tuple(globs)
        self._templates = tuple(templates)
        self._folds_case = folds_case

    def matches(self, text: str, lookup: Lookup) -> bool:
        if self._folds_case:
            text = text.lower()
        if text in self._equal or text.startswith(self._prefixes):
            return True
        for glob in self._globs:
            if glob.matches(text):
                return True
        for template in self._templates:  # noqa: SIM110 - a generator takes twice the time
            if template.matches(text, lookup):
                return True
        return False

    def may_match(self, text: str, lookup: Lookup) -> bool:
        """Return whether a pattern matches if one of its variables takes a possible value of `UncertainValues`."""
        return bool(self._templates) and any(one.may_match(text, lookup) for one in self._templates)

    @property
    def literals(self) -> frozenset[str]:
        """The patterns that contain neither wildcards nor variables, and so match only one exact string."""
        return self._equal

    def allowed_prefixes(self, lookup: Lookup) -> list[str]:
        """For each pattern that is a prefix plus a final `*`, return the prefix with its policy variables substituted.

        A pattern is skipped if `lookup` has no value for one of its variables.
        """
        found = [template.prefix(lookup) for template in self._templates]
        return [*self._prefixes, *(text for text in found if text is not None)]


class _Template:
    """A pattern that contains policy variables, which are substituted for each request.

    If it has no wildcard, or only a trailing `*`, matching is a plain string or prefix comparison.
    """

    __slots__ = ("_folds_case", "_is_open", "_is_plain", "_tokens")

    def __init__(self, tokens: tuple[_Token, ...], *, folds_case: bool) -> None:
        self._is_open = tokens[-1] is _MANY
        literal = tokens[:-1] if self._is_open else tokens
        self._is_plain = _MANY not in literal and _ONE not in literal
        self._tokens = literal if self._is_plain else tokens
        self._folds_case = folds_case

    def prefix(self, lookup: Lookup) -> str | None:
        """Return the text before the pattern's final `*`, with its policy variables substituted.

        Return None unless that `*` is the only wildcard and `lookup` has a value for every variable.
        """
        names = [token.name for token in self._tokens if type(token) is _Variable]
        if not (self._is_plain and self._is_open) or any(lookup(name) is None for name in names):
            return None
        resolved = self.resolve(lookup)
        return None if resolved is None else "".join(map(str, resolved))

    def resolve(self, lookup: Lookup) -> list[_Token] | None:
        """Return the pattern's tokens with each policy variable replaced by its value in the request.

        A variable with no value, or with several, takes its default. Return None if such a variable has no default.
        """
        resolved: list[_Token] = []
        for token in self._tokens:
            if type(token) is _Variable:
                values = lookup(token.name)
                value = values[0] if values and len(values) == 1 else token.default
                if value is None:
                    return None
                resolved.append(value.lower() if self._folds_case else value)
            else:
                resolved.append(token)
        return resolved

    def matches(self, text: str, lookup: Lookup) -> bool:
        resolved = self.resolve(lookup)
        if resolved is None:
            return False
        if not self._is_plain:
            return _glob(tuple(resolved)).matches(text)
        start = "".join(resolved)  # type: ignore[arg-type]  # only strings are left
        return text.startswith(start) if self._is_open else text == start

    def may_match(self, text: str, lookup: Lookup) -> bool:
        def assuming(name: str, value: str, key: str) -> tuple[str, ...] | None:
            return (value,) if key == name else lookup(key)

        return any(
            self.matches(text, partial(assuming, token.name, value))
            for token in self._tokens
            if type(token) is _Variable and isinstance(found := lookup(token.name), UncertainValues)
            for value in found.possible
        )


class _Piece:
    """The part of a glob between two `*` wildcards: literal characters and `?`."""

    __slots__ = ("_expression", "_text", "size")

    def __init__(self, tokens: Iterable[_Token]) -> None:
        tokens = list(tokens)
        self._text = "".join("?" if token is _ONE else str(token) for token in tokens)
        self.size = len(self._text)
        self._expression = None
        if _ONE in tokens:
            source = "".join("." if token is _ONE else re.escape(str(token)) for token in tokens)
            self._expression = re.compile(source, re.DOTALL)

    def is_at(self, text: str, start: int) -> bool:
        if self._expression is None:
            return text.startswith(self._text, start)
        return self._expression.match(text, start) is not None

    def find(self, text: str, start: int, end: int) -> int:
        """Return the index in `text` of this pattern fragment's first match between `start` and `end`, or -1 if there is none."""
        if self._expression is None:
            return text.find(self._text, start, end)
        found = self._expression.search(text, start, end)
        return -1 if found is None else found.start()


class _Glob:
    """A wildcard pattern, split at each `*` into pieces.

    Each piece between two `*` is matched at its first occurrence in the text, without backtracking. This is correct because a
    later occurrence only leaves less text for the remaining pieces. Backtracking would take polynomial time of a high degree.
    """

    __slots__ = ("_first", "_last", "_middle")

    def __init__(self, tokens: Sequence[_Token]) -> None:
        cuts = [number for number, token in enumerate(tokens) if token is _MANY]
        starts = [0, *(cut + 1 for cut in cuts)]
        pieces = [_Piece(tokens[a:b]) for a, b in zip(starts, [*cuts, len(tokens)], strict=True)]
        self._first = pieces[0]
        self._last = pieces[-1] if cuts else None
        self._middle = [piece for piece in pieces[1:-1] if piece.size]

    def matches(self, text: str) -> bool:
        first, last = self._first, self._last
        if last is None:
            return len(text) == first.size and first.is_at(text, 0)
        position, end = first.size, len(text) - last.size
        if position > end or not first.is_at(text, 0) or not last.is_at(text, end):
            return False
        for piece in self._middle:
            found = piece.find(text, position, end)
            if found < 0:
                return False
            position = found + piece.size
        return True


@lru_cache(maxsize=1024)
def _glob(tokens: tuple[_Token, ...]) -> _Glob:
    """Compile a wildcard pattern. Results are cached, because a pattern with variables is compiled again for each request."""
    return _Glob(tokens)


def _tokens(text: str, *, has_wildcards: bool, has_variables: bool) -> tuple[_Token, ...]:
    tokens: list[_Token] = []
    position = 0
    if has_variables:
        for found in _VARIABLE.finditer(text):
            tokens += _split(text[position : found.start()], has_wildcards=has_wildcards)
            tokens.append(_variable(found[1]))
            position = found.end()
    return (*tokens, *_split(text[position:], has_wildcards=has_wildcards))


def example_of(pattern: str, lookup: Lookup) -> str | None:
    """Return the pattern with its policy variables substituted and its wildcards kept, as an example of a matching string.

    Return None if a variable has neither a single value nor a default.
    """
    tokens = _tokens(pattern, has_wildcards=False, has_variables=True)
    resolved = _Template(tokens, folds_case=False).resolve(lookup) if tokens else []
    return None if resolved is None else "".join(map(str, resolved))


def variables_in(text: str) -> list[str]:
    """Return the lower-case names of the policy variables in a string. An unterminated variable is reported as `${`."""
    variables = [_variable(inner) for inner in _VARIABLE.findall(text)]
    names = [variable.name for variable in variables if isinstance(variable, _Variable)]
    return [*names, "${"] if "${" in _VARIABLE.sub("", text) else names


def split_arn(text: str) -> list[str]:
    """Split an ARN pattern into at most six fields. A colon inside a variable does not separate fields."""
    masked = _VARIABLE.sub(lambda found: "x" * len(found[0]), text)
    fields, start = [], 0
    for field in masked.split(":", 5):
        fields.append(text[start : start + len(field)])
        start += len(field) + 1
    return fields


def _variable(inner: str) -> str | _Variable:
    if inner in _ITSELF:
        return inner
    with_default = _DEFAULT.fullmatch(inner)
    if with_default is not None:
        return _Variable(with_default[1].strip().lower(), with_default[2])
    return _Variable(inner.strip().lower(), None)


def _split(text: str, *, has_wildcards: bool) -> list[_Token]:
    if not has_wildcards:
        return [text] if text else []
    return [_WILDCARDS.get(piece, piece) for piece in re.split(r"([*?])", text) if piece]
