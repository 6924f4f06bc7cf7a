"""The policy evaluator compared with a reference model that reads the JSON documents directly.

The model follows the pages "Policy evaluation logic" and "NotPrincipal" of the AWS IAM User Guide.
"""

from __future__ import annotations

import json
import random
from collections import Counter

from objstore.model.names import AccountId, CanonicalId
from objstore.model.objects import Identity
from objstore.policy.caller import Temporary, account_caller, in_session, role_caller, user_caller
from objstore.policy.decision import ApplicablePolicies, decide
from objstore.policy.document import compile_bucket_policy, compile_identity_policy
from objstore.policy.statement import AuthorizationRequest

OWNER, OTHER = "111111111111", "222222222222"
ANN = f"arn:aws:iam::{OWNER}:user/ann"
ROLE = f"arn:aws:iam::{OWNER}:role/job"
JOB = f"arn:aws:sts::{OWNER}:assumed-role/job/one"
EVE = f"arn:aws:iam::{OTHER}:user/eve"


def root(account):
    return f"arn:aws:iam::{account}:root"


# --- the reference model -------------------------------------------------------------------------------------------


def listed(value):
    return value if isinstance(value, list) else [value]


def glob(pattern, text):
    """Match the first character in every way that there is."""
    if not pattern:
        return not text
    if pattern[0] == "*":
        return glob(pattern[1:], text) or (bool(text) and glob(pattern, text[1:]))
    return bool(text) and pattern[0] in ("?", text[0]) and glob(pattern[1:], text[1:])


COMPARE = {
    "StringEquals": lambda wanted, found: wanted == found,
    "StringLike": glob,
    "NumericLessThan": lambda wanted, found: int(found) < int(wanted),
}
"""With `Not` in their name they deny."""


def holds(operator, key, wanted, context):
    """Rule 6.3.6, sentence by sentence."""
    over, _, name = operator.rpartition(":")
    found = context.get(key, [])
    if name == "Null":
        return (not found) == (wanted[0] == "true")
    is_optional = name.endswith("IfExists")
    name = name.removesuffix("IfExists")
    is_negated = "Not" in name
    compare = COMPARE[name.replace("Not", "")]
    matching = [any(compare(one, value) for one in wanted) for value in found]
    if over == "ForAllValues":
        return all(match != is_negated for match in matching)
    if not found:
        return is_optional or (is_negated and not over)
    if over == "ForAnyValue":
        return any(match != is_negated for match in matching)
    return not any(matching) if is_negated else any(matching)


def speaks(statement, action, resource, context, names, exempt_as):
    """Tell whether a statement applies. `Principal` must have one of `names`, `NotPrincipal` none of `exempt_as`."""
    actions = listed(statement.get("Action", statement.get("NotAction")))
    resources = listed(statement.get("Resource", statement.get("NotResource")))
    if any(glob(one.lower(), action.lower()) for one in actions) != ("Action" in statement):
        return False
    if any(glob(one, resource) for one in resources) != ("Resource" in statement):
        return False
    if "Principal" in statement and not names & set(listed(statement["Principal"]["AWS"])):
        return False
    if "NotPrincipal" in statement and exempt_as & set(statement["NotPrincipal"]["AWS"]):
        return False
    return all(
        holds(operator, key.lower(), listed(wanted), context)
        for operator, keys in statement.get("Condition", {}).items()
        for key, wanted in keys.items()
    )


def reference_model(who, action, resource, context, statements):
    """Decide for a principal. `statements` has its own, bucket, boundary and session policies; None for an absent limit."""
    account, arn = who
    is_role = ":assumed-role/" in arn
    names = {arn, "*", root(account), *([ROLE] if is_role else [])} if account else {"*"}
    exempt_as = {"*"} if statements["boundary"] else {"*", arn}

    def any_says(effect, policy, called=names):
        return any(
            statement["Effect"] == effect
            and speaks(statement, action, resource, context, called, exempt_as)
            for statement in statements[policy] or ()
        )

    if any(any_says("Deny", policy) for policy in statements):
        return False
    if not account:
        return any_says("Allow", "bucket")
    is_within_limits = all(
        statements[limit] is None or any_says("Allow", limit) for limit in ("boundary", "session")
    )
    if account != OWNER:
        return any_says("Allow", "bucket") and any_says("Allow", "own") and is_within_limits
    # A session that a user scoped down is a principal of its own, like AWS's federated user.
    if (is_role or statements["session"] is None) and any_says("Allow", "bucket", {arn}):
        return True
    allows = any_says("Allow", "own") or any_says("Allow", "bucket", names - {root(account)})
    return allows and is_within_limits


# --- what is asked -------------------------------------------------------------------------------------------------

ACTIONS = ["s3:GetObject", "s3:PutObject", "s3:ListBucket"]
RESOURCES = [
    ["arn:aws:s3:::box", "arn:aws:s3:::box/a*"],
    ["arn:aws:s3:::box*"],
    ["arn:aws:s3:::box", "arn:aws:s3:::box/*b?"],
]
TEXTS = ["a", "b", "ab", "a*", "*b", "?", "a?b"]
NAMES = ["*", "*", ANN, ANN, ROLE, JOB, root(OWNER), EVE, root(OTHER)]


def some(draw, values):
    return draw.sample(values, draw.randint(1, 2))


def drawn_condition(draw):
    kind = draw.randrange(8)
    if kind == 0:
        return {"Null": {"s3:prefix": draw.choice(["true", "false"])}}
    if kind == 1:
        return {"NumericLessThan": {"s3:max-keys": draw.choice(["5", "100"])}}
    over = draw.choice(["", "", "ForAllValues:", "ForAnyValue:"])
    name = draw.choice(["StringEquals", "StringLike", "StringNotEquals", "StringNotLike"])
    key = draw.choice(["s3:prefix", "aws:TagKeys"])
    return {f"{over}{name}{draw.choice(['', 'IfExists'])}": {key: some(draw, TEXTS)}}


def drawn_policy(draw, *, of_bucket=False):
    policy = []
    for _ in range(draw.randint(1, 3)):
        action = draw.choice(["Action", "Action", "Action", "NotAction"])
        statement = {
            "Effect": draw.choice(["Allow", "Allow", "Allow", "Deny"]),
            action: some(draw, [*ACTIONS, "s3:*", "S3:get*"]),
            draw.choice(["Resource", "Resource", "NotResource"]): draw.choice(RESOURCES),
        }
        if of_bucket:
            is_inverse = statement["Effect"] == "Deny" and draw.random() < 0.5
            statement["NotPrincipal" if is_inverse else "Principal"] = {"AWS": some(draw, NAMES)}
        for _ in range(draw.choice([0, 0, 1, 2])):
            statement.setdefault("Condition", {}).update(drawn_condition(draw))
        policy.append(statement)
    return policy


def drawn_context(draw):
    context = {
        "s3:prefix": [draw.choice(["a", "ab", "b", "aab"])],
        "aws:tagkeys": draw.sample(["a", "ab", "b"], draw.randint(0, 3)),
        "s3:max-keys": [draw.choice(["1", "50", "1000"])],
    }
    return {name: value for name, value in context.items() if draw.random() < 0.7}


def compiled(document, bucket=None):
    text = json.dumps({"Version": "2012-10-17", "Statement": document}).encode()
    return compile_bucket_policy(text, bucket) if bucket else compile_identity_policy(text)


def caller_of(who, statements):
    """Build the caller as the server does."""
    account, arn = who
    name = arn.partition("/")[2]
    identity = Identity(name, name, CanonicalId(account), AccountId(account))
    if not account:
        return account_caller(identity)
    boundary, session = (
        statements[name] and compiled(statements[name]) for name in ("boundary", "session")
    )
    common = {
        "path": "/",
        "tags": (),
        "policies": (compiled(statements["own"]),),
        "boundary": boundary,
    }
    if arn == JOB:
        caller = role_caller(identity, role_id="AROA", **common)
    else:
        caller = user_caller(identity, user_id="AIDA", **common)
    if session is None:
        return caller
    return in_session(caller, access_key="ASIA", temporary=Temporary(0, 1), policies=(session,))


def test_decides_as_the_rules_say() -> None:
    """A compiled form that reads one statement differently lets somebody in, or locks everybody out."""
    outcomes = Counter()
    for seed in range(2000):
        draw = random.Random(seed)
        who = account, _ = draw.choice(
            [(OWNER, ANN), (OWNER, ANN), (OWNER, JOB), (OTHER, EVE), ("", "")]
        )
        statements = {
            "bucket": drawn_policy(draw, of_bucket=True),
            "own": drawn_policy(draw) if account else None,
            "boundary": drawn_policy(draw) if account and draw.random() < 0.3 else None,
            "session": drawn_policy(draw) if account and draw.random() < 0.4 else None,
        }
        caller = caller_of(who, statements)
        rights = caller.rights(OWNER, compiled(statements["bucket"], "box"))
        for _ in range(3):
            context = drawn_context(draw)
            action = draw.choice(ACTIONS)
            resource = "arn:aws:s3:::box" + draw.choice(["", "/a", "/ab", "/abc", "/b"])
            said = {name: tuple(values) for name, values in context.items()}
            decision = decide(
                AuthorizationRequest(caller.principal, action.lower(), resource, said.get), rights
            )
            expected = reference_model(who, action, resource, context, statements)
            assert decision.is_allowed == expected, f"seed {seed}: {decision}"
            outcomes[decision.is_allowed, decision.source] += 1
    # Allowed by the user's or the bucket's policy; denied by these, the boundary or the session policy.
    assert len(outcomes) == 6, outcomes


def test_what_is_surely_allowed_is_allowed_whatever_a_request_says() -> None:
    """The quick answer of every request must never say yes where the whole decision says no."""
    outcomes = Counter()
    identity = Identity("ab", "AK", CanonicalId(OWNER), AccountId(OWNER))
    for seed in range(600):
        draw = random.Random(seed)
        own = drawn_policy(draw)
        for statement in own:
            if draw.random() < 0.5:
                statement["Resource"] = [f"arn:aws:s3:::box/{draw.choice(VARIABLES)}"]
                statement.pop("NotResource", None)
        caller = user_caller(
            identity, path="/", user_id="x", tags=(), policies=(compiled(own),), boundary=None
        )
        rights = ApplicablePolicies(owner_account=OWNER, identity=caller.policies)
        for _ in range(3):
            said = {name: tuple(values) for name, values in drawn_context(draw).items()}
            action = draw.choice(ACTIONS).lower()
            resource = "arn:aws:s3:::box" + draw.choice(["", "/a", "/ab", "/abc", "/b"])
            is_sure = caller.allows_unconditionally(action, resource)
            question = AuthorizationRequest(
                caller.principal, action, resource, {**said, **caller.facts}.get
            )
            is_allowed = decide(question, rights).is_allowed
            assert is_allowed or not is_sure, f"seed {seed}"
            outcomes[is_sure, is_allowed] += 1
    assert len(outcomes) == 3
    assert min(outcomes.values()) > 50, outcomes


VARIABLES = [
    "${aws:username}*",
    "${aws:username}",
    "?${aws:username}*",
    "${s3:prefix}*",
    "${s3:prefix, 'a'}*",
]
