"""The control store: a small linearizable key-value store, and its implementations."""
