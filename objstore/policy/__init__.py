"""The IAM policy language: compiles policy documents once and evaluates requests against them.

This package does no I/O. Its callers supply the request and the policies that apply to it.
"""
