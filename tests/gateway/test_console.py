"""The console's requests. Its pages are tested in tests/external/console."""

import json
import re

import pytest

from pubsub_cluster.gateway.app import STATIC_DIR
from tests.support.gateways import tenant_client

pytestmark = pytest.mark.xdist_group("gateway")
BIG = 2**53 + 1


def load(http, **items):
    body = [{"id": id, **(item if isinstance(item, dict) else {"expr": item})} for id, item in items.items()]
    assert http.post("/v1/subscriptions", json=body).json()["loaded"] == len(items)


@pytest.mark.long
@pytest.mark.parametrize(
    ("dialect", "text"),
    [
        ("", f"n = {BIG}"),
        ("", json.dumps({"attr": "n", "op": "=", "value": BIG})),
        ("sql", f"n = {BIG}"),
        ("eventbridge", '{"city": ["Zürich"]}'),
        ("sns", '{"city": ["Zürich"]}'),
    ],
)
def test_a_draft_survives_opening_and_saving(http, dialect, text):
    load(http, one={"expr": "x = 0", "metadata": {"n": BIG}})
    assert http.post("/console/draft", json={"id": "one", "text": "x = 1"}).status_code == 409
    http.put("/console/draft", json={"id": "one", "text": text, "dialect": dialect}).raise_for_status()
    http.put("/console/draft", json=http.get("/console/draft?id=one").json()).raise_for_status()
    found = http.post("/console/matches", json={"event": json.dumps({"n": BIG, "city": "Zürich"})}).json()
    assert [item["id"] for item in found["items"]] == ["one"]
    assert http.get("/v1/subscriptions/one").json()["metadata"] == {"n": BIG}


def test_a_draft_edits_validity_metadata_and_state(http):
    load(http, one={"expr": {"attr": "x", "op": "=", "value": 1}, "valid_from": 2**62, "metadata": {"a": 1}})
    draft = http.get("/console/draft?id=one").json()
    assert (draft["state"], draft["valid_from"]) == ("pending", str(2**62))
    for bad in ({"metadata": "[1]"}, {"valid_until": "tomorrow"}):
        assert http.put("/console/draft", json=draft | bad).status_code == 422
    edited = draft | {"valid_from": "", "valid_until": "2999-01-01", "metadata": " ", "enabled": False}
    assert [http.put("/console/draft", json=one).status_code for one in (edited, draft)] == [200, 412]
    stored = http.get("/v1/subscriptions/one").json()
    assert (stored["valid_from"], stored["metadata"], stored["expr"]["attr"]) == (None, None, "x")
    assert [one["state"] for one in http.get("/console/search").json()["items"]] == ["paused"]
    assert http.post("/console/nearest", json={"event": '{"x": 1}'}).json()["match_count"] == 0


def test_misses_are_ranked_and_include_subscriptions_that_are_not_valid_yet(http):
    early = {"expr": "x = 1", "valid_from": "2200-01-01"}
    load(http, far="x = 2 AND y = 2", lone="x = 2", close="x = 1 AND y = 2", hit="x = 1", early=early)
    found = http.post("/console/nearest", json={"event": '{"x": 1, "y": 1}'}).json()
    assert [item["id"] for item in found["misses"]] == ["early", "close", "lone", "far"]
    assert ([item["id"] for item in found["matches"]], found["next"]) == (["hit"], None)


def test_an_event_that_is_invalid_or_too_costly_is_refused(http):
    load(http, costly=" OR ".join(f"a > {n} AND b{n} = 1" for n in range(100)))
    for event in ("", "[1]", "{", json.dumps({"a": [1] * 30_000})):
        assert http.post("/console/nearest", json={"event": event}).status_code == 422


def test_an_exact_id_comes_first_and_once(http):
    load(http, **{f"late{n}": "x = 1" for n in range(60)}, late="x = 1")
    first = http.get("/console/search?query=late").json()
    rest = http.get(f"/console/search?query=late&after={first['next']}").json()
    assert [item["id"] for item in first["items"] + rest["items"]] == [
        "late",
        *(f"late{n}" for n in range(60)),
    ]


def test_a_search_is_edited_as_typed_and_keeps_its_settings_and_filter(http):
    def rule(text):
        search = {"dialect": "search", "filter": {"text": text, "fields": ["a, b"], "syntax": "full"}}
        return {"and": [search, {"attr": "n", "op": "=", "value": BIG}, {"attr": "m", "op": "exists"}]}

    load(http, one={"expr": rule("{oil}")})
    draft = http.get("/console/draft?id=one").json()
    assert draft["text"] == "{oil}"
    assert http.put("/console/draft", json=draft | {"filter": "n ="}).status_code == 422
    http.put("/console/draft", json=draft | {"text": "gas"}).raise_for_status()
    assert http.get("/v1/subscriptions/one").json()["expr"] == rule("gas")


def test_an_area_is_drawn_instead_of_listed(http):
    area = {"type": "Polygon", "coordinates": [[[0, -1], [4, -1], [0, 1]]]}
    rule = {"attr": "at", "op": "inside", "area": area}
    load(http, a={"expr": rule}, b={"expr": {"and": [{"dialect": "search", "filter": "loft"}, rule]}})
    plain, search = http.get("/console/search").json()["items"]
    preview = http.post("/console/preview", json=http.get("/console/draft?id=b").json()).json()
    assert plain["text"] == search["filter"] == "at INSIDE area"
    assert plain["outlines"] == search["outlines"] == preview["outlines"] == [["M0 75 100 75 0 25 0 75Z"]]


def test_an_owner_limits_the_list_and_the_misses(http, served):
    load(http, **{id: {"expr": f"x = '{id}!'", "owner": id[:-1]} for id in ("ann1", "ann2", "anna1")})
    for query, ids in ("", ["ann1", "ann2"]), ("2!", ["ann2"]), ("anna1", []):
        asked = {"owner": "ann", "query": query}
        assert [one["id"] for one in http.get("/console/search", params=asked).json()["items"]] == ids
        found = http.post("/console/nearest", json=asked | {"event": "{}"}).json()
        assert [one["id"] for one in found["misses"]] == ids
    with tenant_client(served, http.get("/v1/whoami").json()["tenant"], ["subscriber"], "anna") as bound:
        assert not bound.get("/console/search?owner=ann").json().get("items")


def test_a_digest_needs_no_consumer_until_it_is_due(http):
    load(http, one="x = 1")
    for name, digest_s in ("later", 3600), ("now", 0):
        http.put(f"/v1/queues/{name}", json={"digest_s": digest_s}).raise_for_status()
    http.post("/v1/events", json={"x": 1}).raise_for_status()
    found = http.get("/console/queues?order=name").json()["items"]
    assert [one["state"] for one in found] == ["collecting", "no_consumer"]


def test_no_script_parses_html():
    scripts = "".join(path.read_text() for path in STATIC_DIR.rglob("*.js"))
    assert "createElement" in scripts
    assert not re.findall(r"(?:inner|outer|Adjacent)HTML|document\.write", scripts)


def test_a_mistyped_rule_is_refused_and_a_confirmed_one_survives_the_editor(http):
    for item in ({"expr": "city = Berlin"}, {"expr": "x = 1", "valid_until": 1893456000}):
        assert http.post("/v1/subscriptions", json=item).status_code == 422
    load(http, one={"expr": {"attr": "price", "op": ">", "value": {"$str": "100"}}})
    draft = http.get("/console/draft?id=one").json()
    assert draft["text"] == 'price > STRING "100"'
    assert http.put("/console/draft", json=draft | {"text": draft["text"] + " AND x = 1"}).status_code == 200


@pytest.mark.parametrize(
    "text",
    ["city = Berlin", "rooms IN [1, 3]", "zip = 01234", "t LIKE '%a%'", "city:Berlin", "Berlin",
     "n IN (1,000)", "city = `Berlin`", "t LIKE STRING '%a%'", "n BETWEEN 3 AND 1", "n > 2 AND n < 1",
     "cancelled", '{"attr": "t", "op": "like", "value": "%a%"}', '{"attr": "n", "op": "=", "value": 1}'],
)  # fmt: skip
def test_a_filter_gets_the_refusal_or_the_warnings_of_an_expression(http, text):
    alone = http.post("/console/draft", json={"id": "alone", "text": text}).json()
    draft = {"id": "search", "dialect": "search", "text": "flat", "filter": text}
    previewed, saved = (http.post(f"/console/{path}", json=draft).json() for path in ("preview", "draft"))
    if "condition" in alone:
        assert previewed["condition"] == saved["condition"] == f"in `filter`: {alone['condition']}"
        return
    expected = {one for one in alone["warnings"] if "on every event" not in one}  # the search is indexed
    assert expected <= {one["message"] for one in previewed["warnings"]} and expected <= set(
        saved["warnings"]
    )
    reopened = http.get("/console/draft?id=search").json()
    http.put("/console/draft", json=reopened | {"text": "loft"}).raise_for_status()
    assert http.get("/console/draft?id=search").json()["filter"] == reopened["filter"]


def test_a_queue_counts_the_subscriptions_that_it_takes(http, served):
    settings = {"all": {}, "staff": {"owner_prefix": "staff/"}, "anns": {"owners": ["ann"]}}
    for name, one in settings.items():
        http.put(f"/v1/queues/{name}", json=one).raise_for_status()
    load(http, **{f"s{n}": {"expr": "x = 1", "owner": f"staff/{n % 700}"} for n in range(2_500)})
    anns = {"expr": "x = 1", "owner": "ann"}
    load(http, off=anns | {"enabled": False}, named=anns | {"queue": "anns"}, gone=anns)
    http.delete("/v1/subscriptions/gone").raise_for_status()
    counts = [tuple(http.get(f"/console/queue-subscriptions?name={one}").json().values()) for one in settings]
    assert counts == [(0, 2_501, True), (0, 2_500, True), (1, 1, True)]
    with tenant_client(served, http.get("/v1/whoami").json()["tenant"], ["subscriber"], "ann") as bound:
        assert [bound.get(f"/console/queue-subscriptions?name={one}").status_code for one in settings] == [
            403,
            403,
            200,
        ]
        assert bound.get("/console/at-stake?id=s1").is_client_error
    with tenant_client(served, "counts-elsewhere", ["subscriber"]) as other:
        other.put("/v1/queues/all", json={}).raise_for_status()
        assert other.get("/console/queue-subscriptions?name=all").json()["others"] == 0
