"""The systems of the five papers."""
