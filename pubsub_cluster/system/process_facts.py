"""What the system tells about any process."""

from pubsub_cluster.system.platforms import IS_LINUX

_STATE, _START_TIME = 0, 19  # positions after the command's closing bracket, see proc(5)


def process_start_ticks(pid: int) -> int | None:
    """Return the start time of a live process in clock ticks since boot; None when there is none."""
    if not IS_LINUX:  # setting the clock may change this value, but the lease then protects the segments
        import psutil

        try:
            process = psutil.Process(pid)
            return None if process.status() == psutil.STATUS_ZOMBIE else int(100 * process.create_time())
        except psutil.Error:
            return None
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            text = file.read()
    except FileNotFoundError, ProcessLookupError:
        return None
    fields = text[text.rfind(b")") + 2 :].split()
    if fields[_STATE] in (b"Z", b"X"):
        return None
    return int(fields[_START_TIME])


def private_bytes(pid: int) -> int | None:
    """Return a process's memory, or None if it has ended. Only Linux leaves out segments and mapped files."""
    import psutil

    try:
        memory = psutil.Process(pid).memory_info()
    except psutil.Error:
        return None
    return int(memory.rss - getattr(memory, "shared", 0))
