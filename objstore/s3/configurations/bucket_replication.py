"""The replication configuration of a bucket: parser, validation and rendering.

`Role` names the outbound target. A rule can name another one in its destination, as `arn:aws:s3:::TARGET/BUCKET` or in MinIO's
form `arn:minio:replication::TARGET:BUCKET`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from msgspec.structs import astuple

from objstore.model.buckets.replication import Replication, ReplicationRule, consumer_name
from objstore.model.errors import (
    BadRequestError,
    MalformedXml,
    NoSuchReplicationConfiguration,
    NotImplementedByStore,
)
from objstore.model.lifecycle.rules import Filter, FilterForm
from objstore.model.targets import target_name
from objstore.model.versioned import RecordCodec
from objstore.policy.grant import Grant, RuleGrant
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.configurations.lifecycle_parser import parse_prefix
from objstore.s3.decode.address import required
from objstore.s3.objects.encryption import check_key_id
from objstore.s3.objects.storage_class import storage_class_of
from objstore.s3.objects.tagging import tag_elements, tag_set_of
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.xml import Element, nested, optional_tags, tag

__all__ = ["REPLICATION", "SavedReplication"]

_RULES_MAX: Final = 1000
_DESTINATIONS_MAX: Final = 16
_ID_LENGTH_MAX: Final = 255
_PRIORITY: Final = re.compile(r"[0-9]{1,10}", re.ASCII)
_BUCKET_ARN: Final = re.compile(
    r"arn:(?:aws[a-z-]*:s3:::(?:([\w.-]{1,80})/)?|minio:replication:[\w-]*:([\w.-]{1,80}):)([\w.-]{3,255})",
    re.ASCII,
)
_SWITCHES: Final = ("DeleteMarkerReplication", "DeleteReplication", "ExistingObjectReplication")
_CRITERIA: Final = ("ReplicaModifications", "SseKmsEncryptedObjects")


class SavedReplication(Replication, frozen=True):
    """The configuration in the control store. The catalog's copy has no grants."""

    grants: tuple[RuleGrant, ...] = ()

    def grant_of(self, rule: ReplicationRule) -> Grant | None:
        """Return None for a rule from before grants."""
        return next((one.grant for one in self.grants if rule.rule_id in one.rule_ids), None)

    def uses(self, target: str) -> bool:
        return any(rule.destination.startswith(f"{target}/") for rule in self.rules)


def _parse(root: Element) -> SavedReplication:
    root.only(("Role", "Rule"))
    role, elements = (root.text_of("Role") or "").strip(), root.children_named("Rule")
    if not 1 <= len(elements) <= _RULES_MAX:
        raise MalformedXml(f"A replication configuration must have 1 to {_RULES_MAX} rules.")
    rules = tuple(_rule(element, number, role) for number, element in enumerate(elements, 1))
    _check_together(rules)
    return SavedReplication(role, rules)


def _rule(element: Element, number: int, role: str) -> ReplicationRule:
    names = ("ID", "Status", "Priority", "Prefix", "Filter", "Destination")
    element.only((*names, "SourceSelectionCriteria", *_SWITCHES))
    rule_id = element.text_of("ID") or f"rule-{number}"
    if len(rule_id) > _ID_LENGTH_MAX:
        message = f"ID length should not exceed allowed limit of {_ID_LENGTH_MAX}"
        raise invalid_argument(message, name="ID", value=rule_id[:_ID_LENGTH_MAX])
    priority = element.text_of("Priority")
    if priority is not None and _PRIORITY.fullmatch(priority) is None:
        raise MalformedXml("Priority must be an integer of at least 0.")
    criteria = element.child("SourceSelectionCriteria") or Element("")
    criteria.only(_CRITERIA)
    markers, deletes, existing = (_switch(element, name) for name in _SWITCHES)
    replica_changes, kms_objects = (_switch(criteria, name) for name in _CRITERIA)
    destination = required(element.child("Destination"))
    arn = required(destination.text_of("Bucket"))
    storage_class, key_id = _options(destination)
    rule = ReplicationRule(
        rule_id,
        _status(element),
        _filter(element),
        _destination(arn, role),
        arn,
        priority=None if priority is None else int(priority),
        markers=markers,
        deletes=deletes,
        existing=existing,
        replica_changes=replica_changes,
        kms_objects=kms_objects,
        storage_class=storage_class,
        kms_key_id=key_id,
    )
    _check_rule(rule)
    return rule


def _status(element: Element) -> bool:
    status = element.text_of("Status")
    if status not in {"Enabled", "Disabled"}:
        raise MalformedXml(f"The Status of {element.name} must be Enabled or Disabled.")
    return status == "Enabled"


def _switch(parent: Element, name: str) -> bool | None:
    element = parent.child(name)
    if element is None:
        return None
    element.only(("Status",))
    # MinIO's SDK writes an empty status for an element that it did not receive.
    return None if element.text_of("Status") == "" else _status(element)


def _filter(rule: Element) -> Filter:
    element = rule.child("Filter")
    if element is None:
        return Filter(FilterForm.RULE, parse_prefix(rule))
    if rule.child("Prefix") is not None:
        raise MalformedXml("A rule cannot have both Filter and Prefix.")
    if len(element.children) > 1:  # MinIO's SDK also writes the unused conditions, but empty.
        used = [one for one in element.children if one.children or one.text]
        element.only(("Prefix", "Tag", "And"))
        element = Element(element.name, children=tuple(used))
    if len(element.children) > 1:
        raise MalformedXml("Filter can contain only one condition. Combine several in And.")
    holder = element.child("And") or element
    holder.only(("Prefix", "Tag"))
    tags = tag_set_of(Element("TagSet", children=tuple(holder.children_named("Tag"))))
    return Filter(FilterForm(holder.name), parse_prefix(holder), tags)


def _destination(arn: str, role: str) -> str:
    found = _BUCKET_ARN.fullmatch(arn)
    if found is None:
        message = "Invalid bucket ARN. Use arn:aws:s3:::BUCKET or arn:aws:s3:::TARGET/BUCKET."
        raise invalid_argument(message, name="Bucket", value=arn)
    target = found[1] or found[2] or target_name(role)
    if target is None:
        message = "Role must name a target, as in arn:aws:iam::000000000000:role/TARGET."
        raise invalid_argument(message, name="Role", value=role)
    return f"{target}/{found[3]}"


def _options(destination: Element) -> tuple[str, str]:
    """Return the storage class and the KMS key of the replicas."""
    for name in ("Account", "AccessControlTranslation", "ReplicationTime", "Metrics"):
        if destination.child(name) is not None:
            raise NotImplementedByStore(f"The element {name} of a destination is not supported.")
    destination.only(("Bucket", "StorageClass", "EncryptionConfiguration"))
    encryption = destination.child("EncryptionConfiguration") or Element("")
    encryption.only(("ReplicaKmsKeyID",))
    key_id = encryption.text_of("ReplicaKmsKeyID") or ""
    check_key_id(key_id, name="ReplicaKmsKeyID")
    wanted = destination.text_of("StorageClass")
    return storage_class_of({"x-amz-storage-class": wanted} if wanted else {}), key_id


def _check_rule(rule: ReplicationRule) -> None:
    schema = "for this version of Cross Region Replication configuration schema"
    if rule.filter.form is not FilterForm.RULE and rule.markers is None:
        raise BadRequestError(f"DeleteMarkerReplication must be specified {schema}.")
    # `mc replicate add --tags` enables both by default. They have no effect, because deletions have no tags.
    is_minio = rule.bucket_arn.startswith("arn:minio:")
    if rule.filter.tags and (rule.markers or rule.deletes) and not is_minio:
        raise BadRequestError("Delete replication is not supported if any Tag filter is specified.")
    if rule.filter.form is FilterForm.RULE and rule.priority:
        raise BadRequestError(f"Priority cannot be used {schema}. Use Filter instead of Prefix.")


def _check_together(rules: Sequence[ReplicationRule]) -> None:
    if len({rule.rule_id for rule in rules}) < len(rules):
        raise invalid_argument("Rule Id must be unique", name="ID", value="")
    if len({rule.destination for rule in rules}) > _DESTINATIONS_MAX:
        raise BadRequestError(f"A bucket can have at most {_DESTINATIONS_MAX} destinations.")
    prefixes = [r.filter.prefix or "" for r in rules if r.filter.form is FilterForm.RULE]
    if prefixes and len(prefixes) < len(rules):
        raise MalformedXml("Either all rules must have a Filter, or none.")
    if any(b.startswith(a) for a, b in pairwise(sorted(prefixes))):
        raise BadRequestError("Found overlapping prefixes. Use Filter and Priority instead.")
    if not prefixes and len({rule.priority or 0 for rule in rules}) < len(rules):
        raise BadRequestError("Found duplicate priority. Give each rule its own Priority.")


def _render(value: Replication) -> str:
    return tag("Role", value.role) + "".join(map(_render_rule, value.rules))


def _render_rule(rule: ReplicationRule) -> str:
    wanted = rule.filter
    conditions = optional_tags(Prefix=wanted.prefix) + tag_elements(wanted.tags)
    if wanted.form is FilterForm.AND:
        conditions = f"<And>{conditions}</And>"
    if wanted.form is not FilterForm.RULE:
        conditions = f"<Filter>{conditions}</Filter>"
    destination = optional_tags(Bucket=rule.bucket_arn, StorageClass=rule.storage_class or None)
    key_id = optional_tags(ReplicaKmsKeyID=rule.kms_key_id or None)
    destination += nested("EncryptionConfiguration", key_id)
    criteria = _render_switches(_CRITERIA, (rule.replica_changes, rule.kms_objects))
    return nested(
        "Rule",
        optional_tags(ID=rule.rule_id, Priority=rule.priority)
        + conditions
        + tag("Status", "Enabled" if rule.is_enabled else "Disabled")
        + nested("SourceSelectionCriteria", criteria)
        + nested("Destination", destination)
        + _render_switches(_SWITCHES, (rule.markers, rule.deletes, rule.existing)),
    )


def _render_switches(names: Sequence[str], values: Sequence[bool | None]) -> str:
    return "".join(
        nested(name, tag("Status", "Enabled" if is_on else "Disabled"))
        for name, is_on in zip(names, values, strict=True)
        if is_on is not None
    )


REPLICATION: Final = ConfigurationKind(
    subresource="replication",
    root="ReplicationConfiguration",
    parse=_parse,
    render=_render,
    missing=NoSuchReplicationConfiguration,
    codec=RecordCodec(SavedReplication, version=1),
    setting="replication",
    to_setting=lambda value: Replication(*astuple(value)[:-1]),
    consumers=lambda value: map(consumer_name, value.by_destination),
)
