"""The transport of messages and partition images between replicas."""
