"""RPC between processes and nodes: typed methods, framing and transports."""
