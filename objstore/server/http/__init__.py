"""The HTTP/1.1 server: listeners, connections, response heads and TLS certificates."""
