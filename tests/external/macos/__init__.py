"""An imitation of macOS on Linux; see `run`."""
