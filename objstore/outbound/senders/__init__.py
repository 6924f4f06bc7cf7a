"""Senders of event messages: one module for each kind of target, imported on first use together with its client library."""
