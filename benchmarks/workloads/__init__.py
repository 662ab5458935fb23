"""The rules and events that several benchmarks share, and the oracle that checks their matches."""
