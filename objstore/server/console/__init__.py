"""The console's port, and the assembly of the console and the admin API for a node."""
