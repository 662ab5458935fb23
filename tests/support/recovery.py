"""Loses a simulated cluster's host, and starts on a copy of its backup at the same address."""

import shutil
from dataclasses import replace


def put_copy_in_place(cluster, backup):
    cluster.crash()
    shutil.rmtree(cluster.data_dir)
    shutil.copytree(backup, cluster.data_dir)
    cluster.clock.now_s += 5


def start_once_with(cluster, **settings):
    usual, cluster.config = cluster.config, replace(cluster.config, **settings)
    cluster.start()
    cluster.config = usual


def recover(cluster, backup, **settings):
    """Start on the backup, with queues that deliver at once."""
    put_copy_in_place(cluster, backup)
    start_once_with(cluster, **{"suspend_queues": False, **settings})
