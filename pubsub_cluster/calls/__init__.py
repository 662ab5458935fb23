"""Arguments and results of the Python calls, shared by the clients, `Engine` and `SharedIndex`."""
