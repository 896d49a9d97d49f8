"""The command lines that are compared, by subject."""
