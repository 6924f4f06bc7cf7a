"""The test server process: a normal node that is controlled by its owner process and exits with it."""
