"""LDAP users: their sign-in, the queries to the directory, and their administration."""
