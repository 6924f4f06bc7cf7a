"""The jobs that maintain master keys, LDAP users and share links."""
