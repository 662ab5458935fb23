"""The Kafka bridge, which needs the extra ``kafka``. Start with `bridge`."""
