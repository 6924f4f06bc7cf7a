"""Generators of documentation pages, and the build of the site."""
