"""Runs a maintenance job in this process, between two turns of the coordinator."""

import io
from types import SimpleNamespace

import msgspec
import pytest

from pubsub_cluster.coordinator.maintenance import process

JOB_S = 0.01


class InlineJob:
    """The part of `subprocess.Popen` that the coordinator uses."""

    pid = returncode = None

    def __init__(self, clock, task, on_done):
        self.stdout, self._on_done = io.BytesIO(), on_done
        clock.after(clock.about(JOB_S), self._run, task)

    def _run(self, task):
        if self.returncode is not None:
            return
        do = process.do
        if task.kind == "verify":
            from pubsub_cluster._verification import verify as do  # it loads the kernels

        given, said = (
            SimpleNamespace(buffer=io.BytesIO(msgspec.json.encode(task))),
            SimpleNamespace(buffer=self.stdout),
        )
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(process, "sys", SimpleNamespace(stdin=given, stdout=said))
            for name in ("tie_to_parent", "lower_priority", "configure_logging"):
                patch.setattr(process, name, lambda _: None)
            self.returncode = process.main(do, ["--parent", "0"])
        self.stdout.seek(0)
        if msgspec.json.decode(self.stdout.getvalue())["ok"]:
            self._on_done(task)

    def poll(self):
        return self.returncode

    def kill(self):
        self.returncode = -9

    def wait(self, timeout=None):
        return self.returncode

    def communicate(self):
        return self.stdout.read(), None
