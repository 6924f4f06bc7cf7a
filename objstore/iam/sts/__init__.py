"""The STS actions, and the temporary credentials that they issue."""
