"""A line for each command, with what it answers on the cluster of the fixture `history`."""

import json
import subprocess
import sys

from click.testing import CliRunner

from pubsub_cluster.cli.main import cli
from tests.support.history import MARKUP, ODD

SHOWN = MARKUP + r"\x1b[31m"
EVENT = json.dumps({"price": 101, "note": ODD})
RULES = {"id": f"new{ODD}", "expr": "price > 102", "owner": "dan"}
TYPED = "--data typed"  # only a cluster with event types can extend its schema
BOB, HIGH = f"bob{ODD}", {"id": "high", "owner": "ann", "expr": "price > 100"}

# A command line, a part of its text, and a part of its JSON (see `has`). In the text, a space stands for
# any white space, and "..." for anything. They run in this order, and `-` reads the previous one's output.
STEPS = [
    ("doctor", "ok python", {"can_start": True}),
    ("manual semantics", "# ...", {"page": "docs/semantics.md"}),
    ("status", "subscriptions 957 ... queues 5 (backlog 12, ... 3 dead)", {"subscriptions": 957}),
    ("status --all", f"default bob{SHOWN} phone no 3", {"durable_receivers": {"waiting": 3}}),
    ("status --tenant acme", "tenant acme subscriptions 1", {"delivery_queues": {"backlog": 1}}),
    ("stats subscription --top 2", f"high 2 ann 3 ... odd{SHOWN}", [{"id": "high", "matches": 3}]),
    ("stats owner ann eve", "ann 3 3 ... eve 1 1", [{"owner": "eve", "matches": 1}]),
    ("stats owner --tenant acme", "No owner has had a listener", []),
    ("sets", "shop 1", [{"name": "shop", "size": 1}]),
    ("list --owner ann", '"id":"high"..."id":"paused"..."id":"late"', [HIGH, {"enabled": False}]),
    ("list --tenant acme", '"owner":"zoe"', {"id": "high", "expr": "price > 7"}),
    ("check 'price > 101'", "Matches 2 of", {"match_count": 2}),
    (f"check 'price > 101' --events '{EVENT}'", "Matches 0 of 1 event (", {"event_count": 1}),
    (f"explain 'odd{ODD}' --event '{EVENT}'", f"owner bob{SHOWN} ... in the digest", {"holds": True}),
    ("""match --rules rules.ndjson '{"price": 103}'""", f"1 new{SHOWN}", {"rule_id": f"new{ODD}"}),
    # Queues and listeners
    ("queue list", "mail 4 ... hook 0 ... daily 6", [{"name": "hook", "dead_letters": 1}]),
    ("queue show mail", f"dead letters 2 ... mailbox full{SHOWN}", {"backlog": 4, "owners": [BOB]}),
    ("queue show hook", "3 delivered, 2 acknowledged, 1 failed", {"last_error": {"message": "HTTP 422"}}),
    ("queue show alarms", "after 30 days unless an alarm is open notifies", {"remembered": 1}),
    ("queue active alarms", f'eve hot "attic{MARKUP}', {"id": "hot", "key": f"attic{ODD}"}),
    ("queue dead mail", f"2 bob{SHOWN} ... mailbox full{SHOWN}", [{"sequence": 2, "owner": BOB}]),
    ("queue waiting daily --owner ann", '5 ann ... {"price":103', [{"sequence": 5, "event": {"price": 103}}]),
    ("queue receive mail --max 1", '"price":102', {"owner": "ann", "expr": ["price > 100"]}),
    ("queue ack mail -", "Acknowledged 1", {"settled": 1}),
    ("queue receive mail --max 1", '"sequence":4', {"sequence": 4}),
    ("queue nack mail - --error busy", "failed: 1 notification", {"settled": 1}),
    ("queue replay mail 1", "Replayed 1 dead letter.", {"count": 1}),
    ("queue purge mail --all", "Purged 2 dead letters.", {"count": 2}),
    ("queue skip daily 1", "Skipped 1 waiting", {"count": 1}),
    ("queue discard daily --owner ann", "Discarded 2 waiting", {"count": 2}),
    ("queue rotate-secret hook", "whsec_", {"secret": lambda secret: secret.startswith("whsec_")}),
    ("queue resume daily", "daily, with 3 notifications", {"backlog": 3, "suspended": None}),
    ("queue put weekly --digest-at 'Mon 08:00'", "every Mon at 08:00", {"digest_at": "Mon 08:00"}),
    ("queue delete daily", "Deleted the queue daily.", {"name": "daily", "deleted": True}),
    (f"listen '{BOB}' --durable phone --count 1", '(handle 3) {"price":101', {"event": {"price": 101}}),
    (f"forget '{BOB}' phone", f"Forgot the durable receiver phone of bob{SHOWN}.", {"forgotten": True}),
    # Edits
    (f"publish '{EVENT}' --valid-until 2999-01-01", f"2 matches: high, odd{SHOWN}", {"matches": ["high"]}),
    ("subscribe 'price = 101' --id one", '"price":101 ... 1 retained event.', {"retained": {"count": 1}}),
    ("update one 'price = 1 OR size = 2'", "Updated one ... 2 clauses", {"id": "one", "clauses": 2}),
    ("pause high", "Paused high.", {"paused": ["high"]}),
    ("resume paused", "Resumed paused.", {"resumed": ["paused"]}),
    ("""publish '{"price": 150}'""", "1 match: paused", {"matches": ["paused"]}),
    ("unsubscribe one", "Unsubscribed one.", {"removed": ["one"]}),
    ("load rules.ndjson --tenant acme", "Loaded 1 subscription", {"loaded": 1, "refused": 0}),
    ("apply rules.ndjson --name shop", f"+ new{SHOWN} - cheap", {"removed": ["cheap"]}),
    (f"erase '{BOB}'", f"Erased 1 subscription ... bob{SHOWN}", {"subscriptions": 1}),
    ("scrub", "Scrubbed the data directory", {"seconds": lambda seconds: seconds >= 0}),
    # Tuning
    ("tune show", "hash tables ... c0, c1, c2", {"layout": {"tables": [{"clauses": 440}]}}),
    ("tune log", "table created ... c0, c1", [{"kind": "table created", "attributes": ["c0"]}]),
    ("tune freeze", "frozen yes", {"frozen": True}),
    ("tune thaw", "frozen no", {"frozen": False}),
    ("tune now", "Index rebuilt ... 957 subscriptions", {"built": {"subscriptions": 957}}),
    ("tune set bm_max 5000", "5000 (set)", {"bm_max": 5000, "set": ["bm_max"]}),
    ("tune import-statistics --clear", "a sample of the published events", {"statistics": None}),
    ("verify", "957 subscriptions in the store ... 0 differences", {"in_store": 957, "differences": 0}),
    ("resize --workers 2", "2 replicas ... 2 workers", {"shards": 1, "replicas": 2}),
    # Accounts and backups
    (f"account add bob --role subscriber --owner '{BOB}'", '"token": "psc_', {"owner": BOB}),
    ("account rotate bob", '"name": "bob" ... "token": "psc_', {"name": "bob", "roles": ["subscriber"]}),
    ("account list", f"subscriber bob{SHOWN} shop acme", [{"name": "shop", "tenant": "acme"}]),
    ("account whoami --tenant acme", "tenant acme", {"tenant": "acme", "roles": ["operator"]}),
    ("account revoke bob", "Revoked bob.", {"name": "bob", "revoked": True}),
    ("quota acme --event-rate 50", "subscriptions 10 2 ... event_rate 50", {"usage": {"subscriptions": 2}}),
    ("login", "http://127.0.0.1:.../#login=", {"login": lambda link: "/#login=" in link}),
    ("backup full", "Backed up 957 subscriptions ... 5 queues", {"subscriptions": 957, "full": True}),
    ("restore backup.packed --yes", "Restored 956 ... Added 1 queue", {"queues_added": 1, "queues_kept": 4}),
    ("list --set shop", '"id":"cheap"', {"id": "cheap"}),
    ("stop", "Stopped in", {"stopped": True, "pids": {"worker 1": bool}}),
    # Schemas
    (f"""start --detach --workers 1 --no-pin --schema '{{"types": []}}' {TYPED}""", "READY", {"ready": True}),
    (f"schema add-domain size enumerated --value '{ODD}' {TYPED}", SHOWN, {"domains": [{"values": [ODD]}]}),
    (f"schema add-attribute fit --domain size {TYPED}", "fit: enumerated", {"attributes": [{"name": "fit"}]}),
    (f"schema add-type box {TYPED}", "box: no attributes", {"types": [{"name": "box"}]}),
    (f"schema extend-type box fit {TYPED}", "box: fit", {"types": [{"attributes": [{"name": "fit"}]}]}),
    (f"schema show {TYPED}", "box: fit (optional)", {"types": [{"attributes": [{"optional": True}]}]}),
    # Research
    ("bench W0 --subscriptions 500 --events 50 --passes 1 --rival none", "verified", {"subscriptions": 500}),
    ("reproduce --list", "rr4089-3a 15 s time per event", [{"name": "rr4089-3a"}]),
]  # fmt: skip


def output_of(words, piped):
    """Return the exit code, standard output and standard error."""
    if words[0] == "start":  # this process would never reap the detached coordinator
        program = [sys.executable, "-m", "pubsub_cluster.cli", *words]
        done = subprocess.run(program, capture_output=True, text=True, timeout=300)
        return done.returncode, done.stdout, done.stderr
    # Without `color`, click would remove the escapes that a terminal gets.
    result = CliRunner().invoke(cli, words, input=piped, color=True, catch_exceptions=False)
    return result.exit_code, result.stdout, result.stderr
