"""The setup file, which declares the buckets and identities of a store (`docs/setup-file.md`). `DESIGN.md` has the terms."""
