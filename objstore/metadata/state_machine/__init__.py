"""The catalog's state machine, which applies commands to the metadata of buckets and objects. It does no I/O."""
