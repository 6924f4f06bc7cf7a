"""The writer thread of a catalog file: it appends log entries, applies them and slows down a leader that is too fast."""
