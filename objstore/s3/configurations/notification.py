"""The notification configuration of a bucket. The deprecated operations use a subset of the same document."""

from __future__ import annotations

from hashlib import sha256
from itertools import combinations, product
from typing import Final

from objstore.model.buckets.notifications import (
    NotificationRule,
    Notifications,
    causes_of,
    filter_readings,
    is_event_type,
)
from objstore.model.errors import InvalidArgument, MalformedXml, NotImplementedByStore
from objstore.model.targets import target_name
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import Configuration, ConfigurationKind
from objstore.s3.decode.address import required
from objstore.s3.request import S3Request
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.xml import Element, tag

__all__ = ["NOTIFICATION", "NotificationRequest", "consumer_of"]

_ELEMENTS: Final = {f"{name}Configuration": name for name in ("Topic", "Queue", "CloudFunction")}
_RULES_MAX: Final = 100
_ID_CHARACTERS_MAX: Final = 255
_FILTER_BYTES_MAX: Final = 1024
_OVERLAP: Final = (
    "Configurations overlap. An object key name filtering rule defined with overlapping prefixes, overlapping suffixes, "
    "or overlapping combinations of prefixes and suffixes for the same event types."
)
"""`mc event add --ignore-existing` looks for the second sentence."""


class NotificationRequest(Configuration, frozen=True, gc=False):
    """Input of the generic handlers, with `x-amz-skip-destination-validation`."""

    skips_validation: bool = False


class _NotificationKind(ConfigurationKind[Notifications], frozen=True, kw_only=True):
    def decode(self, request: S3Request, document: Element | None) -> Configuration:
        skips = request.headers.get("x-amz-skip-destination-validation", "").lower() == "true"
        return NotificationRequest(self, super().decode(request, document).value, skips)


def consumer_of(rule: NotificationRule) -> str:
    """Return the change log consumer that serves a rule. All rules of one target share it, which keeps their events in order."""
    return f"notify:{target_name(rule.arn)}"


def _check_events(events: tuple[str, ...]) -> None:
    """Reject unknown event types, and a list with only types that are never sent. `mc` adds read events by default."""
    for event in events:
        if not is_event_type(event):
            text = "The event is not supported for notifications"
            raise invalid_argument(text, name="Event", value=event)
    if not causes_of(events, is_minio=True):
        raise NotImplementedByStore(
            f"Events of type {events[0]} are not implemented by this server.", operation=events[0]
        )


def _parse(root: Element) -> Notifications | None:
    root.only((*_ELEMENTS, "EventBridgeConfiguration"))
    if root.child("EventBridgeConfiguration") is not None:
        raise NotImplementedByStore(
            "EventBridge is not implemented by this server. Use a QueueConfiguration with the ARN of a target.",
            operation="EventBridgeConfiguration",
        )
    if len(root.children) > _RULES_MAX:
        raise InvalidArgument(f"A bucket can have at most {_RULES_MAX} notification rules.")
    rules = tuple(map(_rule, root.children))
    for first, second in combinations(rules, 2):
        if _overlap(first, second):
            raise InvalidArgument(_OVERLAP)
        if first.rule_id == second.rule_id:
            text = "Same ID used for multiple configurations. IDs must be unique."
            raise invalid_argument(text, name="Id", value=first.rule_id)
    return Notifications(rules) if rules else None


def _rule(element: Element) -> NotificationRule:
    name = _ELEMENTS[element.name]
    element.only(("Id", name, "Event", "Filter", "InvocationRole"))
    if element.text_of("InvocationRole"):
        text = "InvocationRole is not implemented by this server."
        raise NotImplementedByStore(text, operation="InvocationRole")
    arn = required(element.text_of(name))
    events = tuple(dict.fromkeys(child.text for child in element.children_named("Event")))
    if not events:
        raise MalformedXml
    if len(arn) > 2048 or target_name(arn) is None:
        raise invalid_argument("The ARN could not be parsed", name=name, value=arn[:2048])
    _check_events(events)
    filters = _filters(element.child("Filter"))
    rule_id = (
        element.text_of("Id") or sha256(repr((arn, events, filters)).encode()).hexdigest()[:32]
    )
    if len(rule_id) > _ID_CHARACTERS_MAX:
        text = f"ID length should not exceed allowed limit of {_ID_CHARACTERS_MAX}"
        raise invalid_argument(text, name="Id", value=rule_id)
    return NotificationRule(rule_id, name, arn, events, *map(filters.get, ("prefix", "suffix")))


def _filters(element: Element | None) -> dict[str, str]:
    filters: dict[str, str] = {}
    if element is not None:
        element.only(("S3Key",))
        element = element.child("S3Key")
    if element is None:
        return filters
    element.only(("FilterRule",))
    for child in element.children:
        child.only(("Name", "Value"))
        given, value = required(child.text_of("Name")), required(child.text_of("Value"))
        name = given.lower()
        if name not in {"prefix", "suffix"}:
            text = "filter rule name must be either prefix or suffix"
            raise invalid_argument(text, name="FilterRule.Name", value=given)
        if name in filters:
            text = f"Cannot specify more than one {name} rule in a filter."
            raise invalid_argument(text, name="FilterRule.Name", value=given)
        if len(value.encode()) > _FILTER_BYTES_MAX:
            text = "Size of filter rule value cannot exceed 1024 bytes in UTF-8 representation"
            raise invalid_argument(text, name="FilterRule.Value", value=value)
        filters[name] = value
    return filters


def _overlap(first: NotificationRule, second: NotificationRule) -> bool:
    """S3 rejects rules that could select the same event. MinIO rejects only a repeated rule."""
    if first.is_minio or second.is_minio:
        is_same = first.arn == second.arn and set(first.events) == set(second.events)
        filters = {(rule.prefix or "", rule.suffix or "") for rule in (first, second)}
        return is_same and len(filters) == 1
    prefixes = product(filter_readings(first.prefix), filter_readings(second.prefix))
    suffixes = product(filter_readings(first.suffix), filter_readings(second.suffix))
    return (
        any(one.startswith(other) or other.startswith(one) for one, other in prefixes)
        and any(one.endswith(other) or other.endswith(one) for one, other in suffixes)
        and bool(causes_of(first.events, is_minio=False) & causes_of(second.events, is_minio=False))
    )


def _render(value: Notifications) -> str:
    # SDKs that read a flattened list need its elements to be adjacent.
    order = list(_ELEMENTS.values())
    rules = sorted(value.rules, key=lambda rule: order.index(rule.element))
    return "".join(map(_render_rule, rules))


def _render_rule(rule: NotificationRule) -> str:
    names = ("prefix", "suffix") if rule.is_minio else ("Prefix", "Suffix")
    filters = "".join(
        f"<FilterRule>{tag('Name', name)}{tag('Value', value)}</FilterRule>"
        for name, value in zip(names, (rule.prefix, rule.suffix), strict=True)
        if value is not None
    )
    content = tag("Id", rule.rule_id) + tag(rule.element, rule.arn)
    content += "".join(tag("Event", event) for event in rule.events)
    content += f"<Filter><S3Key>{filters}</S3Key></Filter>" if filters else ""
    return f"<{rule.element}Configuration>{content}</{rule.element}Configuration>"


NOTIFICATION: Final = _NotificationKind(
    subresource="notification",
    root="NotificationConfiguration",
    parse=_parse,
    render=_render,
    missing="",
    codec=RecordCodec(Notifications, version=1),
    consumers=lambda value: sorted(set(map(consumer_of, value.rules))),
)
