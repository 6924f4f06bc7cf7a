"""The background scrub, which finds and repairs damage in data that no client reads. See `docs/scrub.md`."""
