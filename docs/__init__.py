"""The manual, which is installed with the package; `pubsub-cluster manual` prints it."""
