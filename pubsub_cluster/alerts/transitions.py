"""The whole rule for one alert, as ``docs/reference/alarms.md`` describes it.

`step` takes a queue's settings, an alert and one thing that has happened. It returns the new alert, and what
the queue must do. `load` comes before the first step, and lets the time pass since the alert was stored.
`store` comes after the last step, and keeps only what will matter later.

An alert is *normal*, *pending* (it matches, but must wait) or *reported*. With ``hold_s=60``, for example::

    10:00:00  MATCH  normal   -> pending
    10:01:00  TIMER  pending  -> reported  REPORT
    10:02:00  MATCH  reported
    10:03:00  MISS   reported -> normal    CLEAR, if the queue has notify_cleared
"""

from enum import IntEnum, auto
from typing import Any, NamedTuple, assert_never

from msgspec import Struct
from msgspec.structs import replace

from pubsub_cluster.protocol.queues import QueueSettings

SECOND_US = 1_000_000
SECONDS_MAX = 2**32 - 1
UNKNOWN_TIME = 2**63 - 1
TTL_SLACK_RATIO, TTL_SLACK_S_MAX = 100, 600
"""A key's time is rounded up by a part of its lifetime, so that frequent events need no write."""


class Alarm(IntEnum):
    """The state of an alert. The values are stored."""

    NONE = 0  # normal, or reported by a queue that sends no clearings
    OPEN = 1  # reported, and a clearing will follow
    HELD = 2  # pending until `hold_s` is over
    COOLING = 3  # pending until the cooldown is over
    LISTENING = 4  # pending until its key has been silent for `silence_s`
    UPDATED = -1  # it has matched again while its notification was `HANDED_OUT`, and keeps that event
    LASTING = -2  # with `event_time`: pending until a match shows that `hold_s` is over
    RESTING = -3  # with `event_time`: normal, and perhaps still in a cooldown
    PARKED = -4  # pending and due, but its subscription is paused or expired
    STANDBY = -5  # with `notify_new`: it keeps a match, in case its owner's other notification is left out


TIMED = (Alarm.HELD, Alarm.COOLING, Alarm.LISTENING)
"""A timer will report these."""
PENDING = (*TIMED, Alarm.LASTING, Alarm.PARKED)
KEEPS_EVENT = (*TIMED, Alarm.UPDATED, Alarm.PARKED, Alarm.STANDBY)


class NotificationState(IntEnum):
    """Where an alert's notification is, in a queue whose later events replace what waits."""

    NONE = 0  # it has none, or that is settled
    WAITING = 1  # the owner has not heard of it
    LEASED = 2  # it may or may not arrive, and an edit of the rule may yet leave it out
    DEAD = 3  # the same, after a replay


IN_DIGEST = (NotificationState.WAITING, NotificationState.LEASED)
"""Such a notification is withdrawn once no alert keeps it. Until then its key does not expire."""
HANDED_OUT = (NotificationState.LEASED, NotificationState.DEAD)


class Happening(IntEnum):
    """One thing that happens to an alert. A *miss* is an event of its key that does not match its rule."""

    MATCH = auto()
    MISS = auto()  # and the rule has no `clear_when`, nor the event a gap
    MISS_THAT_CLEARS = auto()  # it satisfies `clear_when`
    MISS_IN_BETWEEN = auto()  # it satisfies neither the rule nor `clear_when`, or has a gap
    MISS_AFTER_EDIT = auto()  # precedes one of those three if the expression has changed
    EDIT = auto()  # precedes the first match of a changed expression
    UNTESTED = auto()  # an event came while the rule could not match, and may have ended the match
    CHANGE = auto()  # precedes an event that changes a value in `watch`
    TIMER = auto()
    NO_ROOM = auto()  # the alert or its event cannot be stored
    EXPIRY = auto()  # on Spark: by the events' own times, its key has had none for `ttl_s`


class Action(IntEnum):
    """What the queue must do."""

    NOTHING = auto()
    REPORT = auto()
    CLEAR = auto()
    REPLACE = auto()  # give the notification that waits in a digest this event
    WITHDRAW = auto()  # take it out of the digest


class Policy(Struct, frozen=True, cache_hash=True):
    """The settings of a queue that the rule depends on. The defaults remember nothing."""

    has_key: bool = False
    ttl_s: int = -SECONDS_MAX
    keeps_alarms: bool = False  # an open one outlasts `ttl_s`
    cooldown_us: int = 0
    holds: bool = False  # see `QueueSettings.holds`
    hold_us: int = 0
    listens: bool = False  # it has `silence_s`
    is_digest: bool = False  # not with `notify_cleared`, whose digests list every change
    repeats: bool = False
    notifies_cleared: bool = False
    notifies_once: bool = False
    notifies_new: bool = False  # and so once, too
    watches: bool = False
    has_event_time: bool = False
    is_suspended: bool = False  # none of its timers runs out

    @classmethod
    def of(cls, settings: QueueSettings, is_suspended: bool = False) -> Policy:
        """Return the policy of a queue."""
        return cls(
            has_key=settings.key is not None,
            ttl_s=settings.ttl_s,
            keeps_alarms=settings.notify_cleared and settings.key_ttl_s is None,
            cooldown_us=round(settings.cooldown_s * 1e6),
            holds=settings.holds,
            hold_us=round((settings.hold_s or settings.silence_s or 0) * 1e6),
            listens=settings.silence_s is not None,
            is_digest=settings.is_digest and not settings.notify_cleared,
            repeats=settings.repeat,
            notifies_cleared=settings.notify_cleared,
            notifies_once=settings.notify_once or settings.notify_new,
            notifies_new=settings.notify_new,
            watches=settings.watch is not None,
            has_event_time=settings.event_time,
            is_suspended=is_suspended,
        )

    def for_events_without_key(self) -> Policy:
        """Such events never silence each other, except by the cooldown of a queue that has no key."""
        if self.listens:
            return Policy(holds=True, hold_us=self.hold_us)  # so none is reported
        return Policy(cooldown_us=0 if self.has_key else self.cooldown_us)

    @property
    def minds_gaps(self) -> bool:
        """Whether a gap keeps a match. Gaps protect alarms, but must not keep a sold listing in a digest."""
        return not (self.is_digest or self.listens)

    @property
    def keeps_events(self) -> bool:
        """Whether it matters which is the latest match, because a later message may show its event."""
        return self.is_digest or self.holds or self.listens

    @property
    def has_alarms(self) -> bool:
        """Whether an alert's end must be known for certain, because it has a message or retires a device."""
        return self.notifies_cleared or self.listens


class Now(NamedTuple):
    """The time of a decision. A stored time beyond `latest_us` is from before the clock was set back.

    `running_us` is the same moment by a clock that stands while the cluster is down.
    """

    at_us: int
    latest_us: int
    running_us: int = 0


class Stored(Struct, frozen=True, gc=False):
    """What is kept of an alert between batches; `is_legal` says which values go together.

    Attributes
    ----------
    seen_s : int
        If the alert is pending or reported, the time of its key's latest event, rounded up; otherwise 0.
    told_us : int
        When its cooldown began, or 0. With `event_time`, this is the time of the event.
        With `notify_once` it stays while the alert is reported, to tell support when that was.
    alarm : int
        A value of `Alarm`.
    since_us : int
        When that began, or `UNKNOWN_TIME`. For `Alarm.LISTENING` it is by `Now.running_us`. With
        `event_time` it is the time of the event, except for `Alarm.RESTING`.
    """

    seen_s: int = 0
    told_us: int = 0
    alarm: int = Alarm.NONE
    since_us: int = 0


BLANK = Stored()
"""An alert that has nothing to remember. It takes no room."""


class Alert(Struct, frozen=True, gc=False):
    """An alert between `load` and `store`. The defaults are those of a new one."""

    stored: Stored = BLANK  # what it was loaded from
    alarm: int = Alarm.NONE
    since_us: int = 0
    told_us: int = 0  # 0 unless it is in a cooldown
    is_reported: bool = False
    reported_us: int = 0  # when that was, if it is known
    is_due: bool = False  # it is pending, and need not wait any longer
    notification: int = NotificationState.NONE
    has_new_notification: bool = False
    is_outdated: bool = False  # its next match counts as one after an edit
    has_changed: bool = False  # it was reported, and this batch has changed a watched value since


# ---- what happens ------------------------------------------------------------------------------


def step(
    policy: Policy, alert: Alert, happening: Happening, now: Now, event_us: int = 0
) -> tuple[Alert, Action]:
    """Return the effect of one happening. With `event_time`, a match needs its own time as `event_us`."""
    if alert.alarm == Alarm.STANDBY:  # it stands only for its key's latest event
        alert = Alert(alert.stored)
    match happening:
        case Happening.MATCH if policy.listens:
            return _on_sign_of_life(policy, alert, now)
        case Happening.MATCH if policy.has_event_time:
            return _on_match(policy, _at_event_time(policy, alert, event_us), event_us)
        case Happening.MATCH:
            return _on_match(policy, alert, now.at_us)
        case Happening.MISS_IN_BETWEEN:  # a change counts only for its own event, as it does between batches
            return replace(alert, has_changed=False) if alert.has_changed else alert, Action.NOTHING
        case Happening.MISS if policy.listens:  # only `clear_when` retires a device
            return alert, Action.NOTHING
        case Happening.MISS | Happening.MISS_THAT_CLEARS:
            return _on_end(policy, alert)
        case Happening.MISS_AFTER_EDIT:
            # The edit may have excluded this device. If so, its timer will drop the alarm.
            return replace(alert, is_outdated=policy.listens and alert.alarm in PENDING), Action.NOTHING
        case Happening.EDIT:
            return _on_edit(policy, alert, now)
        case Happening.UNTESTED:
            return _on_untested(policy, alert)
        case Happening.CHANGE:
            if not alert.is_reported or alert.notification == NotificationState.WAITING:
                return alert, Action.NOTHING
            # An open alarm is still owed its clearing.
            alarm = alert.alarm if policy.notifies_cleared else Alarm.NONE
            changed = replace(alert, alarm=alarm, is_reported=policy.notifies_cleared, has_changed=True)
            return changed, Action.NOTHING
        case Happening.TIMER:
            return _report(policy, replace(alert, stored=BLANK), now.at_us)  # the key's lifetime begins again
        case Happening.NO_ROOM:  # an early report is better than none
            since_us = now.at_us if alert.alarm == Alarm.LISTENING else alert.since_us
            return _report(policy, replace(alert, since_us=since_us), now.at_us)
        case Happening.EXPIRY:
            is_kept = alert.alarm == Alarm.OPEN and policy.keeps_alarms
            return alert if is_kept else Alert(alert.stored, told_us=alert.told_us), Action.NOTHING
    assert_never(happening)


def _on_match(policy: Policy, alert: Alert, time_us: int) -> tuple[Alert, Action]:
    is_cooling = alert.told_us != 0
    if alert.is_reported and (policy.repeats or alert.has_changed) and not is_cooling:
        return _report(policy, alert, time_us)
    may_replace = alert.is_reported or (is_cooling and not policy.holds)
    if alert.notification == NotificationState.WAITING and may_replace:
        return replace(alert, alarm=Alarm.NONE, is_reported=True, has_new_notification=True), Action.REPLACE
    if alert.is_reported:
        return _suppress(policy, alert)
    if alert.alarm in PENDING:
        return _report(policy, alert, time_us) if alert.is_due else _hold(policy, alert)
    alert = replace(alert, since_us=time_us)
    if policy.holds and ((policy.hold_us and not alert.has_changed) or is_cooling):
        return _hold(policy, alert)
    if is_cooling:
        return _suppress(policy, alert)
    return _report(policy, alert, time_us)


def _on_end(policy: Policy, alert: Alert) -> tuple[Alert, Action]:
    if alert.notification == NotificationState.WAITING:
        return Alert(alert.stored), Action.WITHDRAW  # the owner has heard nothing, so the cooldown ends too
    if alert.is_reported and policy.notifies_once:
        return replace(alert, alarm=Alarm.NONE), Action.NOTHING
    normal = replace(alert, alarm=Alarm.NONE, is_reported=False, is_due=False, has_changed=False)
    return normal, Action.CLEAR if alert.is_reported and policy.notifies_cleared else Action.NOTHING


def _on_sign_of_life(policy: Policy, alert: Alert, now: Now) -> tuple[Alert, Action]:
    """With `silence_s`, a match ends the alarm and begins the next wait."""
    alert, action = _on_end(policy, alert)
    return replace(alert, alarm=Alarm.LISTENING, since_us=now.running_us), action


def _on_edit(policy: Policy, alert: Alert, now: Now) -> tuple[Alert, Action]:
    """A changed expression begins with a new alert, so that it reports each key again."""
    if policy.notifies_once and alert.stored.alarm not in PENDING:
        return alert, Action.NOTHING
    if policy.listens:
        return Alert(), _on_end(policy, alert)[1]
    action = Action.WITHDRAW if alert.notification == NotificationState.WAITING else Action.NOTHING
    if (
        alert.is_reported or alert.has_changed
    ) and policy.holds:  # if it were held again, it might never be cleared
        since_us = UNKNOWN_TIME if policy.has_event_time else now.at_us
        return Alert(alarm=Alarm.HELD, since_us=since_us, is_due=True), action
    return Alert(), action


def _on_untested(policy: Policy, alert: Alert) -> tuple[Alert, Action]:
    """Lose no report, and send no false clearing."""
    if policy.listens:
        return alert, Action.NOTHING
    if policy.notifies_cleared and alert.alarm not in PENDING:
        return replace(alert, is_outdated=True), Action.NOTHING
    return _on_end(policy, alert)


def _report(policy: Policy, alert: Alert, time_us: int) -> tuple[Alert, Action]:
    time_us = time_us or (-1 if policy.has_event_time else 1)  # 0 stands for no cooldown
    reported = Alert(
        alert.stored,
        alarm=Alarm.OPEN if policy.notifies_cleared else Alarm.NONE,
        since_us=alert.since_us,
        told_us=time_us if policy.cooldown_us else 0,
        is_reported=True,
        reported_us=time_us,
        notification=NotificationState.WAITING if policy.is_digest else NotificationState.NONE,
        has_new_notification=True,
    )
    return reported, Action.REPORT


def _hold(policy: Policy, alert: Alert) -> tuple[Alert, Action]:
    if policy.has_event_time:
        return replace(alert, alarm=Alarm.LASTING), Action.NOTHING
    if alert.alarm in TIMED:
        return alert, Action.NOTHING
    return replace(alert, alarm=Alarm.HELD), Action.NOTHING


def _suppress(policy: Policy, alert: Alert) -> tuple[Alert, Action]:
    if alert.notification in HANDED_OUT:  # see `after_left_out`
        return replace(alert, alarm=Alarm.UPDATED), Action.NOTHING
    if alert.is_reported and policy.notifies_cleared:  # the report may be older than that setting
        return replace(alert, alarm=Alarm.OPEN), Action.NOTHING
    return alert, Action.NOTHING


def _at_event_time(policy: Policy, alert: Alert, time_us: int) -> Alert:
    """Let time pass until a match."""
    is_cooling, has_lasted, since_us = timers_at(
        alert.told_us, policy.cooldown_us, alert.since_us, policy.hold_us, time_us
    )
    if alert.told_us and not is_cooling:
        alert = replace(alert, told_us=0)
    if alert.alarm not in PENDING:
        return alert
    return replace(alert, since_us=since_us, is_due=alert.is_due or (has_lasted and not alert.told_us))


def timers_at(
    told_us: int, cooldown_us: int, since_us: int, hold_us: int, time_us: int
) -> tuple[bool, bool, int]:
    """Return whether a cooldown goes on, whether a wait is over, and when that wait began.

    A clock that has stepped back ends the cooldown, and restarts the wait. With `event_time`, `step` learns
    nothing else from a time. `table` relies on that, and a kernel compiles this function.
    """
    since_us = min(since_us, time_us)
    return told_us <= time_us < told_us + cooldown_us, time_us - since_us >= hold_us, since_us


def after_left_out(stored: Stored) -> Stored:
    """Return an alert whose notification an edit has taken out of a digest, so that its owner was not told.

    If it has kept a later event, it is due at once. Its timer then tests that event against the edited rule.
    """
    if stored.alarm == Alarm.UPDATED:
        return Stored(seen_s=stored.seen_s or 1, alarm=Alarm.HELD)
    if stored.alarm in PENDING:  # it has matched again, and need not wait for that notification's cooldown
        return replace(stored, told_us=0, alarm=Alarm.HELD if stored.alarm == Alarm.COOLING else stored.alarm)
    return BLANK


def minds_misses(policy: Policy, alert: Alert) -> bool:
    """Return whether a miss can change an alert. If not, its `clear_when` need not be tested."""
    if alert.is_reported and not policy.notifies_once:
        return True
    return alert.alarm != Alarm.NONE or alert.notification == NotificationState.WAITING


# ---- from one batch to the next ----------------------------------------------------------------


def load(policy: Policy, stored: Stored, notification: int, now: Now) -> Alert:
    """Return a stored alert as it is now. Its key may have expired, and the settings may have changed."""
    if stored.alarm == Alarm.STANDBY:
        return Alert(stored, Alarm.STANDBY)
    if policy.notifies_once:
        stored = replace(stored, seen_s=_last_seen_s(policy, stored))
    told_us = stored.told_us if is_cooling(policy, stored, now) else 0
    matches = is_matching(policy, stored, now) or (notification in IN_DIGEST and stored.seen_s > 0)
    if matches and stored.alarm in PENDING:
        due = is_due(policy, stored, now) or stored.alarm == Alarm.PARKED
        return Alert(stored, stored.alarm, stored.since_us, told_us, is_due=due, notification=notification)
    stays_open = stored.alarm == Alarm.OPEN and matches and policy.notifies_cleared
    stays_updated = stored.alarm == Alarm.UPDATED and notification != NotificationState.NONE
    alarm = stored.alarm if stays_open or stays_updated else Alarm.NONE
    since_us = stored.since_us if stays_open else UNKNOWN_TIME
    return Alert(
        stored,
        alarm,
        since_us,
        told_us,
        is_reported=matches,
        reported_us=stored.told_us,
        notification=notification,
    )


def store(policy: Policy, alert: Alert, now: Now) -> Stored:
    """Return what must be kept of an alert whose key has just had an event."""
    before = alert.stored
    if alert.alarm == Alarm.STANDBY:
        return before
    if alert.is_reported or alert.alarm in PENDING:
        seen_s = before.seen_s
        if not is_recent(seen_s, now):
            slack_s = min(policy.ttl_s // TTL_SLACK_RATIO, TTL_SLACK_S_MAX)
            seen_s = min(seconds_of(now.at_us) + slack_s, SECONDS_MAX)
        told_us = alert.reported_us if alert.is_reported and policy.notifies_once else alert.told_us
        return Stored(seen_s, told_us, alert.alarm, alert.since_us if alert.alarm else 0)
    if alert.alarm == Alarm.UPDATED and keeps_notification(alert):
        return Stored(0, before.told_us, Alarm.UPDATED, UNKNOWN_TIME)
    if alert.told_us and policy.has_event_time:  # only the cluster's time can expire such a cooldown
        has_rested = before.alarm == Alarm.RESTING and before.told_us == alert.told_us
        return Stored(0, alert.told_us, Alarm.RESTING, before.since_us if has_rested else now.at_us)
    return Stored(0, alert.told_us)


def keeps_notification(alert: Alert) -> bool:
    """Return whether an alert still depends on the notification that it had when it was loaded."""
    if alert.is_reported:
        return not alert.has_new_notification
    if alert.notification == NotificationState.NONE:
        return False
    # The notification may never arrive, and then its cooldown must not have cost the owner a match.
    has_held_back = alert.alarm == Alarm.UPDATED and not alert.stored.seen_s
    return alert.told_us != 0 or has_held_back


def is_legal(stored: Stored, has_notification: bool, has_note: bool) -> bool:
    """Return whether an alert may be stored like this. Its *note* is a kept event, or an open alarm's key."""
    if has_note != (stored.alarm in (*KEEPS_EVENT, Alarm.OPEN)):
        return False
    is_blank = not (stored.seen_s or stored.told_us)
    match stored.alarm:
        case Alarm.NONE:
            return stored.since_us == 0 and not (is_blank and has_notification)
        case Alarm.OPEN | Alarm.STANDBY:
            return stored.seen_s > 0
        case Alarm.HELD | Alarm.COOLING | Alarm.LISTENING | Alarm.LASTING | Alarm.PARKED:
            has_begun = stored.seen_s > 0 and stored.since_us != UNKNOWN_TIME
            return has_begun and (stored.told_us != 0 or not has_notification)
        case Alarm.UPDATED:
            return has_notification and stored.since_us == UNKNOWN_TIME and not is_blank
        case Alarm.RESTING:
            return stored.seen_s == 0 and stored.told_us != 0
    return False


# ---- what time does ----------------------------------------------------------------------------


def is_matching(policy: Policy, stored: Stored, now: Now) -> bool:
    """Return whether an alert is pending or reported, and its key has not expired."""
    if (stored.alarm in TIMED and policy.has_key) or (stored.alarm == Alarm.OPEN and policy.keeps_alarms):
        return True
    seen_s = stored.seen_s or _last_seen_s(policy, stored)
    return stored.alarm != Alarm.STANDBY and seen_s > 0 and seen_s + policy.ttl_s >= seconds_of(now.at_us)


def _last_seen_s(policy: Policy, stored: Stored) -> int:
    """With `notify_once`, a cooldown from before that setting proves a report."""
    if stored.seen_s or policy.watches or not (policy.notifies_once and stored.told_us):
        return stored.seen_s
    return seconds_of((stored.since_us if stored.alarm == Alarm.RESTING else stored.told_us) + 1)


def is_cooling(policy: Policy, stored: Stored, now: Now) -> bool:
    """Return whether an alert is in a cooldown.

    With `event_time` only the next match can tell, so the cooldown is kept for a further `key_ttl_s`.
    """
    if not (stored.told_us and policy.cooldown_us):
        return False
    if policy.has_event_time and stored.alarm not in TIMED:
        arrived_us = stored.since_us if stored.alarm == Alarm.RESTING else stored.seen_s * SECOND_US
        return now.at_us < max(arrived_us, stored.told_us) + policy.cooldown_us + policy.ttl_s * SECOND_US
    return bool(is_running(stored.told_us, policy.cooldown_us, now))


def is_due(policy: Policy, stored: Stored, now: Now) -> bool:
    """Return whether an alert's timer has run out. A pause may yet postpone one that is listening."""
    if stored.alarm not in TIMED or policy.is_suspended or not policy.has_key:
        return False
    if stored.alarm == Alarm.LISTENING:
        return stored.since_us + policy.hold_us <= now.running_us
    return not (is_running(stored.since_us, policy.hold_us, now) or is_cooling(policy, stored, now))


def present_alarm(policy: Policy, stored: Stored, now: Now) -> int:
    """Return an alert's `Alarm`, which for a pending one says what its timer waits for now."""
    if stored.alarm not in (Alarm.HELD, Alarm.COOLING):
        return stored.alarm
    is_held = is_running(stored.since_us, policy.hold_us, now) or not policy.has_key
    return Alarm.HELD if is_held else Alarm.COOLING


def matters(policy: Policy, stored: Stored, now: Now) -> bool:
    """Return whether an alert must be kept even if no notification of it waits in a digest."""
    if stored.alarm == Alarm.STANDBY:
        return stored.seen_s + policy.ttl_s >= seconds_of(now.at_us)
    has_held_back = stored.alarm == Alarm.UPDATED and not stored.seen_s and policy.is_digest
    return has_held_back or is_matching(policy, stored, now) or is_cooling(policy, stored, now)


def is_running(began_us: Any, length_us: Any, now: Now) -> Any:
    """Return whether a period goes on; also for arrays. One from the future is over: its age is unknown."""
    return (began_us <= now.latest_us) & (now.at_us < began_us + length_us)


def is_recent(seen_s: Any, now: Now) -> Any:
    """Return whether `Stored.seen_s` was rounded up far enough to cover an event now; also for arrays."""
    latest_s = min(seconds_of(now.latest_us) + TTL_SLACK_S_MAX, SECONDS_MAX)
    return (seen_s >= seconds_of(now.at_us)) & (seen_s <= latest_s)


def seconds_of(time_us: int) -> int:
    """Round a time up to seconds, within the range of `Stored.seen_s`."""
    return min(max(-(-time_us // SECOND_US), 1), SECONDS_MAX)
