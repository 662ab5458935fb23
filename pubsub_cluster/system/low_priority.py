"""Imports a module at low CPU priority, then runs its `main` at the original priority.

Usage: ``python -S low_priority.py NICENESS PARENT MODULE ARGUMENTS``.

An unprivileged thread cannot regain priority, and normal interpreter start-up takes about 40 ms of CPU from
running workers. This file is therefore run by path, without `site`, and does the imports in a temporary
low-priority thread.
"""

import os
import sys
import threading

_errors: list[BaseException] = []


def main() -> None:
    """Import the module that the third argument names in a thread of low priority, then run it."""
    niceness, parent_pid, module = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
    sys.argv[:] = sys.argv[3:]
    behind = threading.Thread(target=_import_behind, args=(niceness, parent_pid, module))
    behind.start()
    behind.join()
    if _errors:
        raise _errors[0]
    from pubsub_cluster.system.process import leave

    leave(sys.modules[module].main())


def _import_behind(niceness: int, parent_pid: int, module: str) -> None:
    try:
        niceness = max(os.getpriority(os.PRIO_PROCESS, 0), niceness)
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), niceness)
        import site

        site.main()  # add site-packages
        from importlib import import_module

        from pubsub_cluster.system.process import die_with, lower_priority

        if not die_with(parent_pid):  # the imports can be slow on a busy machine
            os._exit(3)
        lower_priority(niceness)  # also resets the time slice
        import_module(module)
    except BaseException as error:
        _errors.append(error)


if __name__ == "__main__":
    main()
