"""The wire protocol between clients and the coordinator: messages, batch formats and socket paths.

Both sides import these definitions, so that each format is written down in one place. A message has a JSON
header for its fields, and raw buffers for bulk data such as events, which the coordinator can then pass on
without parsing them.

Start with `messages`.
"""
