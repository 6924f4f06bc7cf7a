"""The jobs that expire objects, change their storage class and abort idle uploads."""
