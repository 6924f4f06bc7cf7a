"""Rules for pages of other origins against a twin that is too simple to be wrong, and too slow to be used."""

from hypothesis import given, settings
from hypothesis import strategies as st

from objstore.model.buckets.cors import CorsConfiguration, CorsRule
from objstore.s3.cors import Question, grant_of

texts = st.text("aAb.", max_size=4)
patterns = texts | st.builds("{}*{}".format, texts, texts)
methods = st.sampled_from(("GET", "PUT"))
rules = st.builds(
    CorsRule,
    st.lists(patterns, min_size=1, max_size=3).map(tuple),
    st.lists(methods, min_size=1, max_size=2).map(tuple),
    st.lists(patterns, max_size=3).map(tuple),
)
questions = st.builds(
    Question, texts, methods, st.lists(texts.map(str.lower), max_size=2).map(tuple)
)


def is_like(pattern: str, text: str) -> bool:
    """Put every piece of the text in the place of the `*`."""
    pieces = {text[start:end] for start in range(len(text) + 1) for end in range(start, 6)}
    return any(pattern.replace("*", piece) == text for piece in pieces | {""})


def first_rule(configuration: CorsConfiguration, question: Question) -> int | None:
    """Return the place of the first rule that allows everything."""
    for place, rule in enumerate(configuration.rules):
        allowed = [
            question.method in rule.methods,
            any(is_like(pattern, question.origin) for pattern in rule.origins),
            *(
                any(is_like(pattern.lower(), name) for pattern in rule.headers)
                for name in question.names
            ),
        ]
        if all(allowed):
            return place
    return None


@settings(max_examples=300, deadline=None)
@given(st.lists(rules, min_size=1, max_size=4).map(tuple), questions)
def test_both_twins_choose_the_same_rule(chosen, question):
    """A rule too many shows private objects to a stranger's page, one too few breaks the owner's."""
    configuration = CorsConfiguration(chosen)
    place = first_rule(configuration, question)
    grant = grant_of(configuration, question)
    assert (grant is None) == (place is None)
    if grant is not None and place is not None:
        assert grant.rule is chosen[place]
        is_open = grant.origin == "*" != question.origin
        assert grant.origin in ("*", question.origin)
        assert not is_open or "*" in grant.rule.origins
