"""Process-level setup of a node: signals, terminal, event loop, allocator, thread limit and systemd notification."""
