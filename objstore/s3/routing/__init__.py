"""Request routing: the operations table, and the choice of its row for a request."""
