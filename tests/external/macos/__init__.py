"""An imitation of macOS on Linux; see `run`.

The processor, the file system, the scheduler and the libraries remain Linux's, and Java does not start. Mark
a test that cannot pass on a Mac with `needs_linux` from `tests.support.systems`.
"""
