"""IAM and STS: users, groups, roles, access keys and policies that can be changed at run time."""
