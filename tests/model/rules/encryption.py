"""Server-side encryption: the three modes, the names of a KMS key, and the default of the bucket."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import strategies as st
from hypothesis.stateful import initialize

from tests.model.machine import Machine, actors, keys, sizes, step, uploads
from tests.model.wire import KMS_KEY_ID, KMS_KEYS

defaults = st.sampled_from(["AES256", *KMS_KEYS])


class Encryption(Machine):
    default_encryption = ""

    def with_defaults(self, version):
        return replace(
            super().with_defaults(version), encryption=version.encryption or self.default_encryption
        )

    @initialize(encryption=st.none() | defaults)
    def start_with_encryption(self, encryption):
        if encryption:
            self.set_default_encryption(encryption)

    @step(at_most=1, encryption=defaults)
    def set_default_encryption(self, encryption):
        method = "<SSEAlgorithm>AES256</SSEAlgorithm>"
        if encryption in KMS_KEYS:
            method = f"<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>{self.campaign.key_arns[encryption]}</KMSMasterKeyID>"
        content = f"<Rule><ApplyServerSideEncryptionByDefault>{method}</ApplyServerSideEncryptionByDefault></Rule>"
        self.configure(
            "encryption",
            f"<ServerSideEncryptionConfiguration>{content}</ServerSideEncryptionConfiguration>",
        )
        self.default_encryption = encryption

    @step(
        actor=actors,
        entry=uploads,
        key=keys,
        size=sizes,
        encryption=st.sampled_from(["SSE-C", "AES256", *KMS_KEYS]),
        key_id=st.sampled_from(["{arn}", "{name}", "alias/{name}"]),
    )
    def put_encrypted(self, actor, entry, key, size, encryption, key_id):
        arn = self.campaign.key_arns.get(encryption)
        headers = {KMS_KEY_ID: key_id.format(arn=arn, name=encryption)} if arn else {}
        self.upload(actor, entry, self.new_object(key, size, encryption=encryption), headers)
