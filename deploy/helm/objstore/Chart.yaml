apiVersion: v2
name: objstore
description: An S3-compatible object store, as one node or as a cluster with autoscaled gateways
type: application
# `make docs` copies both versions from objstore/__init__.py.
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.29.0-0"
keywords: [s3, object-storage]
