apiVersion: v2
name: objstore
description: An S3-compatible object store, as one node or as a cluster with autoscaled gateways
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.29.0-0"
keywords: [s3, object-storage]
