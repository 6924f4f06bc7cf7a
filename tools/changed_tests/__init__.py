"""`make test-changed`: run the test files that a change can affect. `plugin` is the entry point."""
