"""Requests that change or maintain the whole cluster."""

from functools import partial
from typing import Annotated, Any

from msgspec import UNSET, Meta
from msgspec.structs import asdict

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.handlers.resize import resize
from pubsub_cluster.coordinator.queues.store.command_log import digest_of
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.coordinator.requests.fields import check_choice
from pubsub_cluster.coordinator.subscriptions.engine_support import needs_layout_engine
from pubsub_cluster.language.schema import extensions
from pubsub_cluster.protocol import replies
from pubsub_cluster.protocol.messages import TUNE_ACTIONS, Op


@Declaration(
    Op.TUNE,
    rules.CLUSTER_CHANGE,
    Effect.COMMAND,
    variant_in="action",
    variants={"show": rules.CLUSTER_VIEW, "import_statistics": rules.LOCAL_ONLY},
    reading=("show",),
)
class Tune(Request[replies.Report], frozen=True):
    """Carries out ``pubsub-cluster tune ACTION``."""

    action: str
    name: object = None
    value: object = None
    path: object = None

    def handle(self, call: Call) -> replies.Report:
        check_choice(self.action, TUNE_ACTIONS, "unknown tune action")
        answer = partial(
            call.parts.tune_handler.answer, _digest(call), self.action, self.name, self.value, self.path
        )
        if self.action in ("show", "now", "import_statistics"):  # these store nothing, or are a job
            return answer()
        return call.parts.admin_log.once(_digest(call), answer)


@Declaration(
    Op.SCHEMA,
    rules.CLUSTER_CHANGE,
    Effect.COMMAND,
    variant_in="action",
    variants={"show": rules.ANYONE},
    reading=("show",),
)
class Schema(Request[replies.CurrentSchema], frozen=True):
    """Shows or extends the schema."""

    action: str
    definition: object = UNSET

    def handle(self, call: Call) -> replies.CurrentSchema:
        check_choice(self.action, ("show", *extensions.RULES), "unknown schema action")
        is_change = self.action != "show"
        if is_change is (self.definition is UNSET):
            needs = "needs a" if is_change else "takes no"
            raise ProtocolError(f"`{self.action}` {needs} `definition`", seen=sorted(call.message.header))

        def extend() -> dict[str, Any]:
            call.parts.schema_handler.extend(self.action, self.definition)
            return {}

        if is_change:
            call.parts.admin_log.once(_digest(call), extend)
        return {"schema": call.parts.registry.schema.to_json()}


@Declaration(Op.RESIZE, rules.CLUSTER_CHANGE, Effect.COMMAND)
class Resize(Request[replies.Done], frozen=True):
    """Starts to change the number of workers."""

    shards: Annotated[int, Meta(ge=1)]
    replicas: Annotated[int, Meta(ge=1)]

    def handle(self, call: Call) -> replies.Done:
        parts = call.parts
        resize(parts.resources, parts.scheduler, parts.carry_out, self.shards, self.replicas)
        return {}


@Declaration(Op.BACKUP, rules.LOCAL_ONLY, Effect.COMMAND)
class Backup(Request[replies.JobStarted], frozen=True):
    """Starts to write a backup."""

    path: object
    credentials: object = True
    full: bool = True

    def handle(self, call: Call) -> replies.JobStarted:
        if self.full and self.credentials is False:
            raise ProtocolError(
                "a full backup cannot leave out the credentials",
                remedy="Only a backup of the rules can: give --rules-only, or `full=False`.",
            )
        return _start_job(call, path=self.path, credentials=self.credentials, is_full=self.full)


@Declaration(Op.RESTORE, rules.LOCAL_ONLY, Effect.COMMAND)
class Restore(Request[replies.JobStarted], frozen=True):
    """Starts to replace the cluster's state by a backup."""

    path: object

    def handle(self, call: Call) -> replies.JobStarted:
        # Its subscriptions may be outside another engine's language.
        needs_layout_engine(call.parts.config, "cannot restore a backup")
        return _start_job(call, path=self.path)


@Declaration(Op.VERIFY, rules.LOCAL_ONLY, Effect.COMMAND)
class Verify(Request[replies.JobStarted], frozen=True):
    """Starts to check the stored data."""

    sample: object = None

    def handle(self, call: Call) -> replies.JobStarted:
        return _start_job(call, sample=self.sample)


@Declaration(Op.SCRUB, rules.LOCAL_ONLY, Effect.COMMAND)
class Scrub(Request[replies.JobStarted], frozen=True):
    """Starts to rewrite the files without what has been removed."""

    def handle(self, call: Call) -> replies.JobStarted:
        return _start_job(call)


@Declaration(Op.JOB, rules.LOCAL_ONLY._replace(is_logged=False), Effect.REPEATABLE)
class Job(Request[replies.JobState], frozen=True):
    """Returns the state of a job."""

    job: object

    def handle(self, call: Call) -> replies.JobState:
        return call.parts.maintenance.job(self.job)


@Declaration(Op.ACCOUNT, rules.LOCAL_ONLY, Effect.COMMAND, variant_in="action", reading=("list",))
class Account(Request[replies.Result[dict[str, Any]]], frozen=True):
    """Manages accounts and quotas. `Accounts` checks the values, as it does for a stopped cluster."""

    action: object
    name: object = None
    settings: object = {}

    def handle(self, call: Call) -> replies.Result[dict[str, Any]]:
        answer = partial(call.parts.accounts.answer, asdict(self))
        only_reads = self.action == "list" or (self.action == "quota" and not self.settings)
        return {"result": answer() if only_reads else call.parts.admin_log.once(_digest(call), answer)}


@Declaration(Op.STOP, rules.LOCAL_ONLY, Effect.REPEATABLE)
class Stop(Request[replies.Done], frozen=True):
    """Stops the cluster once its work is finished."""

    def handle(self, call: Call) -> replies.Done:
        call.stop()
        return {}


def _start_job(call: Call, **options: Any) -> replies.JobStarted:
    return {"job": call.parts.maintenance.submit(call.message.op, _digest(call), **options).number}


def _digest(call: Call) -> str:
    return digest_of(call.who.label, call.who.scope.tenant, call.message.header)
