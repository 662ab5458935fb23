"""The file formats for events: JSON, CSV, Excel, Parquet and Arrow.

Each format is a function that recognises a file's first bytes and a function that yields blocks, so the
reader can treat all formats alike. Start with `registry`, which chooses the format of a file. `json_text` has
the simplest format.
"""
