"""A large `apply` does bounded work in each turn of the loop, and shows all of its changes or none."""

import math
import select
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial, reduce
from itertools import islice
from operator import xor
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import msgspec
import orjson
import pytest

from pubsub_cluster.base.errors import LimitError, StoreError, UnknownIdError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.tenants import DEFAULT_SCOPE, Scope, qualified
from pubsub_cluster.coordinator.access.audit import AuditLog
from pubsub_cluster.coordinator.access.quotas import SubscriptionQuotas
from pubsub_cluster.coordinator.access.rules import Principal
from pubsub_cluster.coordinator.access.scoped_changes import ScopedChanges
from pubsub_cluster.coordinator.handlers import sets as handler
from pubsub_cluster.coordinator.handlers.describe import list_page
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.storage import change_log
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.subscriptions import change_queue, set_change
from pubsub_cluster.coordinator.subscriptions.change_queue import ChangeQueue
from pubsub_cluster.coordinator.subscriptions.set_change import SetChange
from pubsub_cluster.coordinator.tuning.catalogue_compaction import CatalogueCompactor
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.protocol.sets import ApplyFields
from pubsub_cluster.registry import held
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.copy import copy_live_rows
from pubsub_cluster.shm.catalogue.cutover import Copy, free_some
from pubsub_cluster.shm.catalogue.store import CatalogueStore

pytestmark = pytest.mark.long

STEP, SIZE, TURNS_MAX = 8, 60, 5_000
NAMES = [f"r{number}" for number in range(2 * SIZE)]
Rules = dict[str, tuple[int, dict[str, Any]]]  # digest and members, by id


def first_rules() -> Rules:
    return {name: (n + 1, {"expr": f"a = {n}", "metadata": {"n": n}}) for n, name in enumerate(NAMES[:SIZE])}


def second_rules() -> Rules:
    """Remove a third, update a third, give some another owner, and add as many as there were."""
    changed = [{"owner": "other"}, {"enabled": False}, {"valid_until": 9}, {"metadata": {"new": 1}}]
    rules = first_rules() | {
        name: (1_000 + n, {"expr": f"ANY b (c = {n})", **changed[n % 4]})
        for n, name in enumerate(NAMES)
        if n >= 2 * SIZE // 3
    }
    return {name: rules[name] for name in NAMES[SIZE // 3 :]}


def finished(steps):
    while True:
        try:
            next(steps)
        except StopIteration as done:
            return orjson.loads(orjson.dumps(done.value["result"]))


def sets(registry, name, tenant):
    return finished(handler.sets(registry, name, tenant))


def stored_form(registry: Registry, name: str) -> Any:
    return CatalogueReader.of(registry.catalogue).normal_form(registry.live(name)[1])


class Loop:
    """The coordinator's handling of changes, one turn at a time."""

    def __init__(self, store: ChangeLog, tenant: str) -> None:
        self.store, self.tenant, self.limits = store, tenant, {"bytes": 10**9}
        self.registry = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
        self.answers: dict[str, Any] = {}
        self.queue = ChangeQueue(
            self.registry, store, lambda key, fields: self.answers.update({key[0]: fields})
        )
        accounts: Any = SimpleNamespace(quotas={tenant: self.limits})
        self.quotas = SubscriptionQuotas(accounts, self.registry, store)
        self.scoped = ScopedChanges(Principal(scope=Scope(tenant)), self.registry, self.quotas, AuditLog())

    def submit(self, rules: Rules, dry_run: bool = False) -> None:
        self.queue.submit_set(b"set", ("set",), self.set_change(rules, dry_run))

    def set_change(self, rules: Rules, dry_run: bool = False) -> SetChange:
        known = sets(self.registry, "s", self.tenant)
        put = [
            [digest, {"id": name, **item}]
            for name, (digest, item) in rules.items()
            if known.get(name) != digest
        ]
        buffers = [orjson.dumps({"remove": [name for name in known if name not in rules], "put": put})]
        fields = ApplyFields("s", len(rules), reduce(xor, [digest for digest, _ in rules.values()]), dry_run)
        return SetChange(self.scoped, fields, buffers)

    def subscribe(self, name: str) -> None:
        items = [{"id": name, "expr": "z = 1"}]
        self.queue.submit(name.encode(), (name,), Op.SUBSCRIBE, items, 0, self.scoped.stage_many)

    def change(self, op: Op, item: Any) -> None:
        self.queue.submit(b"other", ("other",), op, [item], 0, self.scoped.stage_many)

    def turns(self, until: Callable[[], bool] = lambda: False) -> Iterator[None]:
        for _ in range(TURNS_MAX):
            if self.queue.idle or until():
                return
            if not self.queue.busy and not self.queue.reported:
                select.select([self.store.wake_fd], [], [], 10)
                self.queue.hear()
            if not (self.queue.reported and self.queue.committed()):
                self.queue.work()
            yield
        raise AssertionError("the queue does not finish")

    def run(self, until: Callable[[], bool] = lambda: False) -> None:
        for _ in self.turns(until):
            pass

    def apply(self, rules: Rules) -> dict[str, Any]:
        self.submit(rules)
        self.run()
        return self.answers.pop("set")

    def view(self) -> Any:
        """Return all that a batch, a snapshot or a request can see."""
        registry, described = self.registry, {}
        for name in NAMES:
            try:
                described[name] = registry.live(qualified(self.tenant, name))
            except UnknownIdError:
                continue
        counts = registry.catalogue.counts()
        return (
            (registry.version, registry.live_count, counts.rows, described),
            registry.catalogue.columns.removed_version[: counts.rows].tolist(),
            (dict(sets(registry, "s", self.tenant)), sets(registry, None, self.tenant)),
            len(list_page(registry, self.store, None, Scope(self.tenant))["items"]),
        )

    def assert_log_agrees(self) -> None:
        restarted = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
        restarted.replay(self.store.replay)
        assert (restarted.version, restarted.sets) == (self.registry.version, self.registry.sets)
        assert restarted.live_count == self.registry.live_count
        for name in sets(restarted, "s", self.tenant):
            stored = qualified(self.tenant, name)
            assert restarted.live(stored)[2] == self.registry.live(stored)[2]
            assert stored_form(restarted, stored) == stored_form(self.registry, stored)


@pytest.fixture(params=[STEP, 10**6], ids=["large", "small"])
def rehearsal(request: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(set_change, "LARGE_ITEMS_MIN", request.param)


@pytest.fixture(params=[DEFAULT_SCOPE.tenant, "shop"])
def loop(request: Any, rehearsal: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Loop]:
    monkeypatch.setattr("pubsub_cluster.base.split_dict.PART_ITEMS_MAX", 2 * STEP)
    monkeypatch.setattr("pubsub_cluster.registry.staging.LARGE_CHANGES", STEP)
    monkeypatch.setattr(change_queue, "SET_SLICE_S", -1)  # one step in each turn
    for module, name in (
        (change_queue, "STEP_CHANGES_MAX"),
        (held, "STEP_CHANGES_MAX"),
        (set_change, "BATCH_RULES"),
        (set_change, "GROUP_CHANGES"),
        (set_change, "STORED_ITEMS"),
    ):
        monkeypatch.setattr(module, name, STEP)
    store = ChangeLog(tmp_path, "normal")
    store.start()
    yield Loop(store, request.param)
    store.close()


@pytest.mark.parametrize("dry_run", [False, True])
def test_no_turn_does_more_than_a_step(loop: Loop, dry_run: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    work: Counter[str] = Counter()

    def counted(owner: Any, name: str, size: Callable[..., int]) -> None:
        function = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given: work.update({name: size(*given)}) or function(*given))

    counted(loop.quotas, "charge", lambda tenant, change: 1)
    counted(loop.quotas, "refund", lambda tenant, changes: len(changes))
    counted(change_log, "encode_changes", len)
    counted(loop.registry.details, "follow", len)
    counted(loop.registry.details, "follow_new_members", len)
    counted(loop.registry.catalogue, "append_rows", lambda rows: len(rows.handles))
    counted(loop.registry.catalogue, "store_predicates", len)
    seen: set[str] = set()
    for rules in (first_rules(), second_rules()):
        loop.submit(rules, dry_run)
        for _ in loop.turns():
            assert max(work.values(), default=0) < 2 * STEP, work
            seen.update(work)
            work.clear()
        assert not loop.answers["set"]["error"] and not loop.answers["set"]["errors"]
    stored = {"charge", "encode_changes", "follow", "follow_new_members", "append_rows"}
    if set_change.LARGE_ITEMS_MIN == STEP:
        stored |= {"refund", "store_predicates"}
    assert seen == ({"charge", "refund"} if dry_run else stored)


@pytest.mark.parametrize("rehearsal", [STEP], indirect=True)
def test_a_large_set_without_a_quota_is_staged_once(loop, monkeypatch):
    loop.limits.clear()
    staging, staged = loop.registry.staging, []
    stage_all = staging._stage_all
    monkeypatch.setattr(staging, "_stage_all", lambda *given: staged.extend(given[0]) or stage_all(*given))
    for rules in first_rules(), dict(islice(first_rules().items(), STEP)) | {"new": (99, {"expr": "b = 1"})}:
        assert loop.apply(rules)["applied_count"] == len(staged) > 0
        staged.clear()
    loop.assert_log_agrees()


@pytest.mark.parametrize("rehearsal", [STEP], indirect=True)
@pytest.mark.parametrize("fault", ["invalid rule", "taken id", "too many", "stale"])
def test_a_refused_set_without_a_quota_leaves_no_predicate(loop, fault):
    loop.limits.clear()
    registry, rules = loop.registry, first_rules()
    if fault == "invalid rule":
        rules["r7"] = 8, {"expr": "a ="}
    elif fault == "taken id":
        loop.subscribe("r7")
    elif fault == "too many":
        registry.limits = registry.staging.limits = replace(DEFAULT_LIMITS, subscriptions_max=SIZE - 1)
    change = loop.set_change(rules)
    if fault == "stale":
        loop.apply({"unknown": (1, {"expr": "z = 1"})})
    loop.run()
    counts = registry.catalogue.counts()
    loop.queue.submit_set(b"set", ("set",), change)
    loop.run()
    assert loop.answers["set"]["error"] or loop.answers["set"]["errors"]
    assert registry.catalogue.counts() == counts


@pytest.mark.parametrize("rehearsal", [STEP], indirect=True)
def test_an_id_that_is_taken_during_the_first_pass_leaves_no_predicate(loop):
    loop.limits.clear()
    loop.submit(first_rules())
    list(islice(loop.turns(), SIZE // 2))
    loop.subscribe("r3")
    loop.run()
    assert [one["id"] for one in loop.answers["set"]["errors"]] == ["r3"]
    assert len(loop.registry.catalogue.predicates) <= 2  # the other rule's, with that of its tenant


@pytest.mark.parametrize("rehearsal", [STEP], indirect=True)
@pytest.mark.parametrize("has_quota", [False, True])
@pytest.mark.parametrize("rule", ["a = {n}", "a IN ({n}, -1) OR b LIKE 'x{n}*'", "ANY b (c = {n})"])
def test_other_changes_do_not_wait_while_the_predicates_of_new_rules_are_stored(
    loop: Loop, rule: str, has_quota: bool
) -> None:
    if not has_quota:
        loop.limits.clear()
    rules = {name: (n + 1, {"expr": rule.format(n=n)}) for n, name in enumerate(NAMES)}
    catalogue = loop.registry.catalogue
    loop.submit(rules)
    loop.run(until=lambda: len(catalogue.predicates) > 0)
    loop.subscribe("meanwhile")
    loop.run(until=lambda: len(loop.registry.staged_changes()) > 1)
    assert list(loop.answers) == ["meanwhile"]
    stored_count = len(catalogue.predicates)
    loop.run()
    assert loop.answers["set"]["applied_count"] == len(rules) and len(catalogue.predicates) == stored_count
    loop.assert_log_agrees()


@pytest.mark.parametrize("rehearsal", [STEP], indirect=True)
def test_a_set_that_only_just_fits_is_applied(loop: Loop, monkeypatch: pytest.MonkeyPatch) -> None:
    catalogue, needs = loop.registry.catalogue, []
    ensure_capacity = catalogue.ensure_capacity
    monkeypatch.setattr(catalogue, "ensure_capacity", lambda needed: needs.append(needed.predicates))
    loop.submit(first_rules(), dry_run=True)
    loop.run()

    def limited(needed: Any) -> None:
        if len(catalogue.predicates) + needed.predicates > max(needs) + 3 * STEP:
            raise LimitError("the catalogue is full")
        ensure_capacity(needed)

    monkeypatch.setattr(catalogue, "ensure_capacity", limited)
    assert loop.apply(first_rules())["applied_count"] == SIZE
    loop.assert_log_agrees()


@pytest.mark.parametrize("rehearsal", [STEP], indirect=True)
def test_a_change_is_staged_behind_a_small_set_that_is_not_durable_yet(loop: Loop) -> None:
    loop.submit(dict(islice(first_rules().items(), 3)))
    loop.run(until=lambda: bool(loop.registry.staged_changes()) and not loop.queue.busy)
    loop.subscribe("next")
    loop.queue.work()
    assert len(loop.registry.staged_changes()) == 4 and not loop.registry.catalogue.counts().rows
    loop.run()
    loop.assert_log_agrees()


@pytest.mark.parametrize("rehearsal", [STEP], indirect=True)
def test_a_change_that_does_not_fit_is_not_charged(loop: Loop, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(counts: Any) -> None:
        raise LimitError("the catalogue is full")

    loop.subscribe("first")
    loop.queue.work()
    usage = loop.quotas.usage(loop.tenant)
    monkeypatch.setattr(loop.registry.catalogue.store, "make_room", full)
    items = [ChangeItem(msgspec.Raw(b'"y = 2"'), name) for name in "abc"]
    refused = loop.scoped.stage_many(Op.SUBSCRIBE, items)
    refused += loop.scoped.stage_many(Op.UPDATE, [{"id": "first", "expr": "longer = 1"}])
    assert list(map(type, refused)) == [LimitError] * 4 and loop.quotas.usage(loop.tenant) == usage
    loop.run()
    loop.assert_log_agrees()


def test_every_turn_shows_the_old_set_or_the_new_one(loop: Loop) -> None:
    back = {name: (digest, item | {"owner": "default"}) for name, (digest, item) in first_rules().items()}
    for rules in (first_rules(), second_rules(), back):
        views, announced = [loop.view()], []
        loop.registry.on_change = lambda: announced.append(loop.view())  # noqa: B023
        loop.submit(rules)
        for _ in loop.turns():
            if (view := loop.view()) != views[-1]:
                views.append(view)
            if loop.registry.is_holding:  # usage includes staged changes, also when it is first read now
                accounts: Any = SimpleNamespace(quotas={loop.tenant: loop.limits})
                fresh = SubscriptionQuotas(accounts, loop.registry, loop.store)
                assert fresh.usage(loop.tenant) == loop.quotas.usage(loop.tenant)
        assert views[1:] == announced and len(views) == 2
        assert views[1][2][0] == {name: digest for name, (digest, _) in rules.items()}
        loop.assert_log_agrees()


def test_other_changes_pass_the_first_pass_and_follow_the_second(loop: Loop) -> None:
    loop.submit(first_rules())
    loop.subscribe("early")
    loop.run(until=lambda: loop.registry.is_holding)
    assert list(loop.answers) == ["early"]
    loop.subscribe("late")
    loop.subscribe(NAMES[SIZE - 1])
    loop.run()
    assert loop.answers["late"]["results"][0]["revision"] == SIZE + 2
    assert loop.answers[NAMES[SIZE - 1]]["results"][0]["error"]["code"] == "duplicate_id"
    loop.assert_log_agrees()


def test_an_id_that_is_taken_between_the_passes_refuses_the_set(loop: Loop) -> None:
    loop.submit(first_rules())
    turns = loop.turns()
    for _ in range(SIZE // 2):
        next(turns)
    loop.subscribe("r3")
    loop.run()
    assert [(one["id"], one["error"]["code"]) for one in loop.answers["set"]["errors"]] == [
        ("r3", "duplicate_id")
    ]
    assert (loop.registry.live_count, loop.registry.next_handle) == (1, 2)


def test_prepared_entries_give_the_result_of_entries_staged_one_by_one(loop: Loop, tmp_path: Path) -> None:
    """Another client changes an id at a random moment. The reference gets the two requests in turn."""
    (tmp_path / "reference").mkdir()
    store = ChangeLog(tmp_path / "reference", "normal")
    store.start()
    reference, random, outcomes = Loop(store, loop.tenant), Random(1), set()
    with closing(store):
        for number in range(24):
            rules = {
                name: (
                    digest,
                    {"expr": f"a = {digest}", "owner": f"o{digest % 29 == 0}", "metadata": {"n": number}},
                )
                for name in NAMES[: 4 * STEP]
                if (digest := random.getrandbits(40)) % 5
            }
            op, name = random.choice([Op.UPDATE, Op.UPDATE, Op.UNSUBSCRIBE]), random.choice(list(rules))
            item = name if op is Op.UNSUBSCRIBE else {"id": name, "expr": f"z = {number}"}
            plain = reference.set_change(rules)
            plain._entries.prepare = lambda entry, run: False
            requests = {
                "set": partial(reference.queue.submit_set, b"set", ("set",), plain),
                "other": partial(reference.change, op, item),
            }
            loop.submit(rules)
            list(islice(loop.turns(), random.randrange(70)))
            loop.change(op, item)
            loop.run()
            for key in loop.answers:
                requests[key]()
                reference.run()
            assert loop.answers == reference.answers and loop.view() == reference.view()
            assert loop.quotas.usage(loop.tenant) == reference.quotas.usage(loop.tenant)
            outcomes.add((next(iter(loop.answers)), loop.answers["set"]["applied_count"] > 0))
            loop.answers.clear()
            reference.answers.clear()
    assert outcomes >= {("set", True), ("other", True)}
    loop.assert_log_agrees()


def test_a_refusal_a_dry_run_and_a_failed_commit_leave_nothing(
    loop: Loop, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop.apply(first_rules())
    before = loop.view(), loop.quotas.usage(loop.tenant)
    counts = loop.registry.catalogue.counts()
    loop.limits["subscriptions"] = len(second_rules()) - 3
    assert [one["id"] for one in loop.apply(second_rules())["errors"]] == NAMES[-3:]
    del loop.limits["subscriptions"]
    loop.submit(second_rules(), dry_run=True)
    loop.run()
    assert loop.registry.catalogue.counts() == counts
    assert (loop.view(), loop.quotas.usage(loop.tenant)) == before and loop.registry.next_handle == SIZE + 1

    def fail(*_: Any) -> None:
        raise StoreError("the disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(change_log, "_write", fail)
        assert isinstance(loop.apply(second_rules())["error"], StoreError)
    assert (loop.view(), loop.quotas.usage(loop.tenant)) == before
    assert loop.apply(second_rules())["applied_count"] > SIZE
    loop.assert_log_agrees()


def test_an_account_cannot_add_a_rule_of_another_owner_among_its_own(loop: Loop) -> None:
    who = Principal(scope=Scope(loop.tenant, "ann"))
    loop.scoped = ScopedChanges(who, loop.registry, loop.quotas, AuditLog())
    rules = {name: (digest, {**item, "owner": "ann"}) for name, (digest, item) in first_rules().items()}
    rules["r20"][1]["owner"] = "bob"
    (refusal,) = loop.apply(rules)["errors"]
    assert refusal["id"] == "r20" and "another owner" in str(refusal["error"])
    assert not loop.registry.live_count


def test_a_request_that_is_sent_twice_is_applied_once(loop: Loop) -> None:
    loop.submit(first_rules())
    loop.run(until=lambda: loop.registry.is_holding)
    again = loop.apply(first_rules())
    assert (again["error"], again["errors"], again["applied_count"], again["version"]) == (None, [], 0, SIZE)


def test_closing_finishes_the_steps_and_answers(loop: Loop) -> None:
    loop.submit(first_rules())
    loop.run(until=lambda: loop.registry.is_holding)
    assert loop.queue.committed(math.inf) and loop.answers["set"]["applied_count"] == SIZE
    loop.assert_log_agrees()


@pytest.mark.parametrize("first_turn", [0, 100, 130, "while storing", TURNS_MAX])
def test_a_cutover_at_any_time_keeps_the_set_whole(loop: Loop, first_turn: int | str) -> None:
    registry = loop.registry
    loop.apply(first_rules())
    scheduler: Any = SimpleNamespace(is_mapped=False, release_held=list)
    runner = Runner()
    compactor = CatalogueCompactor(
        registry, scheduler, runner, bool, lambda: None, pytest.fail, lambda now_s: False
    )
    loop.submit(second_rules())
    for turn, _ in enumerate(loop.turns()):
        is_storing = len(registry.catalogue.predicates) > SIZE + 2 * STEP
        is_due = is_storing if first_turn == "while storing" else turn == first_turn
        if not scheduler.is_mapped and (is_due or registry.is_holding):
            old, store = registry.catalogue, CatalogueStore.private(1_000)
            counts, numbers = copy_live_rows(old.columns, old.counts(), registry.version, store)
            compactor._move = registry.begin_move(Copy(store, counts, numbers, registry.version))
            scheduler.is_mapped = True
            runner.start(TaskQueue("compaction"), compactor._cut_over(compactor._move))
        runner.work()
        assert (
            len(registry.live_rows(Scope(loop.tenant))) == registry.live_count in (SIZE, len(second_rules()))
        )
    while runner:
        runner.work()
    assert compactor.moves == 1
    loop.assert_log_agrees()


def test_a_set_that_is_read_in_steps_shows_one_moment(loop: Loop) -> None:
    versions = first_rules(), second_rules()
    allowed = [{name: digest for name, (digest, _) in rules.items()} for rules in versions]
    loop.apply(versions[0])
    assert len(list(handler.sets(loop.registry, "s", loop.tenant))) >= SIZE // (2 * STEP)
    for change_count in (1, 2):
        reading = handler.sets(loop.registry, "s", loop.tenant)
        for number in range(change_count):
            next(reading)
            loop.apply(versions[(change_count + number) % 2])
            while leftovers := loop.registry.staging.leftovers:
                free_some(leftovers)
        assert finished(reading) in allowed
    reading = handler.sets(loop.registry, "s", loop.tenant)
    next(reading)
    for name in (names := list(sets(loop.registry, "s", loop.tenant)))[:: len(names) - 1]:
        loop.change(Op.UNSUBSCRIBE, name)
    loop.run()
    assert list(finished(reading)) == names[1:-1]


def test_no_dictionary_has_the_size_of_a_set(loop: Loop) -> None:
    details, staging = loop.registry.details, loop.registry.staging
    for rules in (first_rules(), second_rules()):
        loop.apply(rules)
    (members,) = details.sets.values()
    parts = [part for split in (members.digests, details.set_of, details.paused) for part in split.parts]
    assert max(map(len, parts + [one for one in staging.leftovers if type(one) is dict])) <= 3 * STEP
    assert max(map(len, staging.leftovers)) >= SIZE  # the changes were not freed with the reply
