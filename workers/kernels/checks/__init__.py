"""The evaluator of checks. `instructions` defines its programs and `evaluate` runs them."""
