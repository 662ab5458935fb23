"""The ``pubsub-cluster`` command. Each subcommand parses its arguments, calls the library and prints.

Start with `main`, which lists the commands, and `common`, which has their conventions for output and errors.
`cluster` administers a cluster, `data` subscribes and publishes, `rules` tries rules on files, and `pipeline`
runs Spark jobs. Heavy libraries are imported inside functions, so that ``--help`` stays fast.
"""
