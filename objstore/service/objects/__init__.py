"""Object operations: put, get, delete, copy, rename, list, and the changes of an object's attributes."""
