"""Makes the record of a *large batch*: a publication with too many matches for one turn of the poll loop.

Reading order: `Recorder.keep`, `record`, `deduplication`.
"""
