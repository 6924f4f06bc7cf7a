"""The identity of a caller, and the authorization of its request."""
