"""The bytes of objects: how a request stores, reads, links, encrypts and compresses them."""
