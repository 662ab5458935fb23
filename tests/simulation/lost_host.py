"""Takes a full backup under load, loses the host at that moment, and puts the copy in its place.

The models go on as after a crash, so the copy must have all that had been committed, and all that consumers
had acknowledged before it was asked for. In `survivors`, the host goes on after its backup.
"""

import contextlib
import shutil
import tempfile
from pathlib import Path

from tests.simulation.users import PASSING_ERRORS
from tests.simulation.violation import require

BACKUP_S = 5.0


@contextlib.contextmanager
def backup_path(cluster):
    with tempfile.TemporaryDirectory(prefix="psc-", dir=cluster.data_dir.parent) as directory:
        yield Path(directory) / "backup"


def lose_host(world):
    """Crash the cluster. Return the time before which all progress is in its files, if that is known."""
    cluster, oracle, copied_at = world.cluster, world.oracle, []
    began_s, failure_count = world.clock.now_s, cluster.disk.failure_count
    with backup_path(cluster) as path:
        session = world.session(None)
        cluster.on_job_done = lambda task: task.is_full and copied_at.append(oracle.commit_count)
        [actor] = world.begin([_back_up(session.calls, path)])
        cluster.run_until(lambda: copied_at or actor.is_done, BACKUP_S)
        actor.cancel()
        cluster.on_job_done = lambda task: None
        cluster.crash()
        require(copied_at or world.has_faults, "a full backup succeeds")
        world.has_failed_backup |= not copied_at
        if copied_at != [oracle.commit_count]:  # the models cannot go back, so this is a plain crash
            return None
        shutil.rmtree(cluster.data_dir)
        path.rename(cluster.data_dir)
    world.has_failed_backup = False
    oracle.seen["start from a full backup"] += 1
    return began_s if cluster.disk.failure_count == failure_count else None


async def _back_up(calls, path):
    with contextlib.suppress(*PASSING_ERRORS):
        await calls.backup(path, full=True)
