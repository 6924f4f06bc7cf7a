"""The resumable run of all tests before a release (`make test-all`)."""
