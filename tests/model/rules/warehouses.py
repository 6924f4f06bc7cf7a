"""Iceberg warehouses: no entry point changes the catalog object, which is an ordinary object of any other bucket."""

from __future__ import annotations

from hypothesis import strategies as st
from hypothesis.stateful import initialize

from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY
from tests.model.invariants import SAME_RULES, require
from tests.model.machine import Machine, actors, deletes, sizes, step, uploads
from tests.model.reference import Objection

KEY = ICEBERG_CATALOG_KEY.decode()


class Warehouses(Machine):
    is_warehouse = False

    def objections(self, change):
        yield from super().objections(change)
        if (
            self.is_warehouse
            and change.key == KEY
            and change.actions
            - {"PutObjectLegalHold", "PutObjectRetention", "BypassGovernanceRetention"}
        ):
            yield Objection("the key is reserved")

    @initialize(is_on=st.booleans())
    def start_as_warehouse(self, is_on):
        self.set_warehouse(is_on)

    @step(is_on=st.booleans())
    def set_warehouse(self, is_on):
        """The model's objects are not valid catalogs, so a bucket that has one cannot become a warehouse."""
        response = self.root.admin("PUT" if is_on else "DELETE", f"warehouses/{self.bucket.name}")
        is_possible = not (is_on and self.bucket.current(KEY))
        require(response.ok == is_possible, SAME_RULES, f"setting {is_on} returns {response}")
        if response.ok:
            self.is_warehouse = is_on

    @step(actor=actors, entry=uploads, size=sizes)
    def put_catalog_object(self, actor, entry, size):
        self.upload(actor, entry, self.new_object(KEY, size))

    @step(actor=actors, entry=deletes)
    def delete_catalog_object(self, actor, entry):
        self.delete_key(actor, entry, KEY)
