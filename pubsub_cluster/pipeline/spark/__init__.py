"""Sets up Spark itself: finds Java, starts a session, and packs what executors need.

Only commands create a session, because library functions use their caller's. Start with `session`. `features`
hides the differences between Spark's versions and kinds of session.
"""
