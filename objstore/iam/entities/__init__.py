"""IAM actions on accounts, users, groups, roles and policies."""
