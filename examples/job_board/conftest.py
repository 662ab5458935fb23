pytest_plugins = ["pubsub_cluster.testing"]
