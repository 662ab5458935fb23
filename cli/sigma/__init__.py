"""The parts of the commands that concern Sigma rules."""
