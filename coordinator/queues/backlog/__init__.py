"""Tracks which notifications wait in each queue, which are leased, and which are settled.

These modules are state machines without I/O, so that tests can explore any order of commits, failures and
acknowledgements. The layers above them read and write the disk and talk to the clients.

Start with `outbox`, then read `lanes` and `leases`. Import from the submodules; the package exports nothing.
"""
