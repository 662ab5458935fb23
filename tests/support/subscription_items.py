"""Valid and invalid subscriptions, as JSON, for comparing the entrances. The id of most is their name."""

EVENT = {"x": 1, "b": 2}
QUEUES = "mail", "null"  # a cluster must have these
YEAR_2020_US, YEAR_2099_US = 1_577_836_800 * 10**6, 4_070_908_800 * 10**6
_DEFAULTS = {"expr": "x = 1", "owner": "default", "valid_from": None, "valid_until": None}
_DEFAULTS |= {"metadata": None, "enabled": True, "clear_when": None, "queue": None}
_NATIVE = {"attr": "x", "op": "=", "value": 1}
_SELECTOR = {"dialect": "sql", "filter": "b = 2"}
_WITH_NULL = {"dialect": "eventbridge", "filter": {"b": [None]}}
_REPORTED = {"handle": 5, "revision": 9, "set": None, "state": "active", "valid_until_time": None}

# The members that differ from a plain rule, and the stored fields that differ from the defaults.
_VALID = {
    "plain": ({}, {}),
    "17": ({"id": 17}, {}),
    "0": ({"id": 0}, {}),
    "Zoë": ({"owner": "Zoë"}, {"owner": "Zoë"}),
    "integer owner": ({"owner": 42}, {"owner": "42"}),
    **{f"null {name}": ({name: None}, {}) for name in (*list(_DEFAULTS)[1:], "dialect")},
    "microseconds": ({"valid_from": YEAR_2020_US}, {"valid_from": YEAR_2020_US}),
    "digits": ({"valid_until": str(YEAR_2099_US)}, {"valid_until": YEAR_2099_US}),
    "date": ({"valid_from": "2020-01-01"}, {"valid_from": YEAR_2020_US}),
    "offset": ({"valid_until": "2099-01-01T01:00:00+01:00"}, {"valid_until": YEAR_2099_US}),
    "expired": ({"valid_until": "2020-01-01"}, {"valid_until": YEAR_2020_US}),
    "pending": ({"valid_from": "2099-01-01"}, {"valid_from": YEAR_2099_US}),
    "paused": ({"enabled": False}, {"enabled": False}),
    "empty metadata": ({"metadata": {}},) * 2,
    "nested metadata": ({"metadata": {"a": [None, 2**63 - 1, "é"]}},) * 2,
    **{f"lone {name}": ({name: value}, {}) for name, value in _REPORTED.items()},
    "handle of another type": ({"handle": "x"}, {}),
    "description": ({**_REPORTED, "enabled": True, "valid_until_time": "2020-01-01T00:00:00Z"}, {}),
    "JSON form": ({"expr": _NATIVE},) * 2,
    "dialect": ({"expr": "b = 2", "dialect": "sql"}, {"expr": _SELECTOR}),
    "wrapped filter": ({"expr": _SELECTOR},) * 2,
    "filter in and": ({"expr": {"and": [_NATIVE, _SELECTOR]}},) * 2,
    "filter in or": ({"expr": {"or": [_WITH_NULL, _SELECTOR]}},) * 2,
    "filter in not": ({"expr": {"not": _WITH_NULL}},) * 2,
    "clear_when": ({"clear_when": "x < 1"},) * 2,
    "clear_when in JSON form": ({"clear_when": _NATIVE},) * 2,
    "clear_when in the dialect": (
        {"expr": "b = 2", "clear_when": "b = 2", "dialect": "sql"},
        {"expr": _SELECTOR, "clear_when": _SELECTOR},
    ),
    "clear_when in another dialect": (
        {"expr": "b = 2", "clear_when": _WITH_NULL, "dialect": "sql"},
        {"expr": _SELECTOR, "clear_when": _WITH_NULL},
    ),
    "clear_when in no dialect": ({"expr": _SELECTOR, "clear_when": "x < 1"},) * 2,
    "one queue": ({"queue": "mail"}, {"queue": ["mail"]}),
    "several queues": ({"queue": ["null", "mail", "null"]}, {"queue": ["mail", "null"]}),
    "a queue called null": ({"queue": "null"}, {"queue": ["null"]}),
    "no queues": ({"queue": []}, {}),
}
_INVALID = {
    **{f"id {kind}": {"id": value} for kind, value in (("list", ["c"]), ("true", True), ("float", 1.5))},
    "id empty": {"id": ""},
    "id long": {"id": "i" * 5_000},
    "id reserved": {"id": "\x1e\x1fother/a"},
    "owner empty": {"owner": ""},
    "owner list": {"owner": ["ann"]},
    "owner false": {"owner": False},
    "owner long": {"owner": "é" * 5_000},
    "owner reserved": {"owner": "\x1e\x1fother/ann"},
    "metadata text": {"metadata": "high"},
    "metadata list": {"metadata": []},
    "metadata large": {"metadata": {"a": "x" * 5_000}},
    "metadata wide integer": {"metadata": {"a": 2**70}},
    "enabled text": {"enabled": "false"},
    "enabled zero": {"enabled": 0},
    "time float": {"valid_from": 1.5},
    "time true": {"valid_from": True},
    "time wide": {"valid_until": 2**63},
    "time without zone": {"valid_from": "2020-01-01T00:00:00"},
    "time nonsense": {"valid_until": "soon"},
    "window reversed": {"valid_from": "2099-01-01", "valid_until": "2020-01-01"},
    "unknown member": {"priority": 1},
    "revision condition": {"if_revision": 1},
    "unknown dialect": {"dialect": "xpath"},
    "syntax": {"expr": "x ="},
    "clear_when syntax": {"clear_when": "x <"},
    "clear_when empty": {"clear_when": ""},
    "clear_when false": {"clear_when": False},
    "clear_when list": {"clear_when": ["x < 1"]},
    "clear_when operator": {"clear_when": _NATIVE | {"op": "about"}},
    "queue empty": {"queue": ""},
    "queue number": {"queue": 7},
    "queue false": {"queue": False},
    "queue with a comma": {"queue": "mail,null"},
    "queue nested": {"queue": [["mail"]]},
    "queue many": {"queue": [f"q{number}" for number in range(65)]},
    "null expression": {"expr": None},
    "number expression": {"expr": 5},
    "list expression": {"expr": ["x = 1"]},
    "invalid filter in and": {"expr": {"and": [_NATIVE, {"dialect": "sql", "filter": "b ="}]}},
}

VALID = {name: {"id": name, "expr": "x = 1", **given} for name, (given, _) in _VALID.items()}
INVALID = {name: {"id": name, "expr": "x = 1", **given} for name, given in _INVALID.items()}
STORED = {name: _DEFAULTS | stored for name, (_, stored) in _VALID.items()}
MATCHING = [name for name in VALID if name not in ("expired", "pending", "paused")]


def stored_fields(description):
    return {name: description.get(name, default) for name, default in _DEFAULTS.items()}
