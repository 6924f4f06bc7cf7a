"""The commands that manage users and policies of a store, whether its server runs or not."""
