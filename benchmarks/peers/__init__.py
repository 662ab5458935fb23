"""Compares this project with other matchers and servers, on the same rules and events."""
