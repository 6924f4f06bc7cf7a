"""The IAM policy language: compiles policy documents once and evaluates requests against them.

Pure. The layers above supply the request and the policies that apply to it.
"""
