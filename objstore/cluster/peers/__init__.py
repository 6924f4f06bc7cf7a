"""Peer connections between cluster nodes: authentication, RPC and bulk transports, and liveness."""
