"""The setup file, which declares the buckets and identities of a store (`docs/setup-file.md`). `plan.py` explains the design."""
