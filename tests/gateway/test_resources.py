"""Subscriptions and sets as HTTP resources: PATCH, ETags, owners and apply."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.gateways import tenant_client

pytestmark = [pytest.mark.quick, pytest.mark.cluster, pytest.mark.xdist_group("gateway")]
URL = "/v1/subscriptions/a"


def matching(http, **event):
    return sorted(http.post("/v1/events", json=event).json()["matches"][0])


def test_patch_changes_only_the_given_members(http):
    rule = {"expr": {"n": [1]}, "dialect": "eventbridge", "metadata": {"a": {"b": 1, "c": 2}, "d": 3}}
    http.put(URL, json=rule | {"owner": "ann", "valid_until": "2999-01-01T00:00:00.000Z"})
    patched = http.patch(URL, json={"metadata": {"a": {"b": None}, "e": [4]}, "enabled": False})
    shown = http.get(URL)
    assert (
        patched.json() == shown.json() | {"warnings": []} and patched.headers["etag"] == shown.headers["etag"]
    )
    assert shown.json()["metadata"] == {"a": {"c": 2}, "d": 3, "e": [4]}
    assert (shown.json()["valid_until_time"], shown.json()["state"]) == ("2999-01-01T00:00:00Z", "paused")
    assert matching(http, n=1) == []
    http.patch(URL, json={"enabled": True, "expr": {"n": [2]}, "valid_until": None}).raise_for_status()
    assert (matching(http, n=2), http.get(URL).json()["valid_until"]) == (["a"], None)
    assert "dialect" not in http.patch(URL, json={"expr": "n = 3", "dialect": None}).json()
    assert matching(http, n=3) == ["a"]


@pytest.mark.parametrize(
    "patch",
    [{"expr": None}, {"expr": "n >"}, {"owner": "bob"}, {"enabled": "no"}, {"valid_from": "soon"}, []],
)
def test_an_invalid_patch_changes_nothing(http, patch):
    before = http.put(URL, json={"expr": "n = 1"}).headers["etag"]
    assert (http.patch(URL, json=patch).status_code, http.get(URL).headers["etag"]) == (422, before)


def test_states_follow_the_validity_window(http):
    windows = {"pending": {"valid_from": "2999-01-01"}, "expired": {"valid_until": 5}, "active": {}}
    for state, window in windows.items():
        http.put(f"/v1/subscriptions/{state}", json={"expr": "n = 1", **window})
    assert {one["id"]: one["state"] for one in http.get("/v1/subscriptions").json()["items"]} == {
        state: state for state in windows
    }


def test_a_result_can_be_edited_and_sent_back(http):
    http.put(URL, json={"expr": "n = 1", "valid_until": "2999-01-01", "enabled": False})
    shown = http.get(URL).json()
    assert http.put(URL, json=shown).status_code == 200 and not http.get(URL).json()["enabled"]
    http.put(URL, json=shown | {"valid_until": "2998-01-01"})
    assert http.get(URL).json()["valid_until_time"] == "2998-01-01T00:00:00Z"
    assert http.post("/v1/subscriptions", json=[shown | {"id": "b"}]).json()["loaded"] == 1
    assert http.put("/v1/sets/s", json={"rules": [shown | {"id": "c"}]}).json()["added"] == ["c"]
    assert http.put(URL, json={"expr": "n = 1"}).status_code == 200 and matching(http, n=1) == ["a"]


def test_preconditions_are_evaluated_as_rfc_9110_says(http):
    def status(method, **headers):
        body = {"expr": "n = 1"} if method in ("PUT", "PATCH") else None
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return http.request(method, URL, json=body, headers=named).status_code

    assert [status(method, if_match="*") for method in ("PUT", "PATCH", "GET", "DELETE")] == [
        412,
        404,
        404,
        404,
    ]
    assert [status("PUT", if_none_match="*"), status("PUT", if_none_match="*")] == [201, 412]
    tag = http.get(URL).headers["etag"]
    for method in ("PUT", "PATCH", "GET", "DELETE"):
        assert [status(method, if_match=wrong) for wrong in ('"nope"', f"W/{tag}", "17", "")] == [
            412,
            412,
            400,
            400,
        ]
    assert [status("GET", if_none_match=one) for one in (tag, f'"x", W/{tag}', '"x"')] == [304, 304, 200]
    assert status("DELETE", if_none_match=tag) == 412 and http.get(URL).headers["etag"] == tag
    assert [status("PUT", if_match=f'"a,b", {tag}'), status("PATCH", if_match=tag)] == [200, 412]
    assert status("DELETE", if_match=http.get(URL).headers["etag"]) == 204


def test_of_concurrent_writes_with_one_etag_exactly_one_succeeds(http):
    tag = http.put(URL, json={"expr": "n = 0"}).headers["etag"]

    def write(n):
        return http.request(
            ("PUT", "PATCH")[n % 2], URL, json={"expr": f"n = {n}"}, headers={"If-Match": tag}
        )

    with ThreadPoolExecutor(8) as pool:
        statuses = [one.status_code for one in pool.map(write, range(8))]
        assert sorted(statuses) == [200] + [412] * 7
        assert http.get(URL).json()["expr"] == f"n = {statuses.index(200)}"
        list(pool.map(lambda n: http.patch(URL, json={"metadata": {str(n): n}}), range(8)))
    assert http.get(URL).json()["metadata"] == {str(n): n for n in range(8)}


def test_subscriptions_are_listed_and_deleted_by_owner(served, http):
    http.post(
        "/v1/subscriptions", json=[{"id": f"s{n}", "expr": "n = 1", "owner": f"u{n % 2}"} for n in range(6)]
    )
    first = http.get("/v1/subscriptions", params={"owner": "u1", "limit": 2}).json()
    rest = http.get("/v1/subscriptions", params={"owner": "u1", "after": first["next"]}).json()
    assert ([one["id"] for one in first["items"] + rest["items"]], rest["next"]) == (["s1", "s3", "s5"], None)
    assert [http.delete(f"/v1/subscriptions{query}").status_code for query in ("", "?owner=")] == [422, 422]
    with tenant_client(served, http.get("/v1/whoami").json()["tenant"], owner="u0") as bound:
        assert [
            bound.request(one, "/v1/subscriptions?owner=u1").status_code for one in ("GET", "DELETE")
        ] == [403] * 2
        assert bound.patch("/v1/subscriptions/s1", json={"enabled": False}).status_code == 403
        assert bound.put("/v1/sets/s", json={"rules": []}).status_code == 403
    assert http.delete("/v1/subscriptions?owner=u1").json() == {"removed": 3}
    assert matching(http, n=1) == ["s0", "s2", "s4"]


def test_expired_subscriptions_are_listed_and_deleted(http):
    ends = {"old": "2020-01-01T00:00:00Z", "new": "2200-01-01T00:00:00Z"}
    http.post("/v1/subscriptions", json=[{"id": id, "expr": "n = 1", "valid_until": ends[id]} for id in ends])
    assert [one["id"] for one in http.get("/v1/subscriptions?expired=true").json()["items"]] == ["old"]
    assert http.delete("/v1/subscriptions?expired=false").status_code == 422
    assert http.delete("/v1/subscriptions?expired=true&discard=true").status_code == 422
    assert http.delete("/v1/subscriptions?expired=true&owner=other").json() == {"removed": 0}
    assert http.delete("/v1/subscriptions?expired=true").json() == {"removed": 1}
    assert matching(http, n=1) == ["new"]


def test_a_set_is_applied_read_and_deleted(http):
    exported = {"Name": "big", "EventPattern": '{"n": [2]}', "State": "ENABLED"}
    body = {"rules": [{"id": "a", "expr": "n = 1"}, exported], "queues": {"q": {}}}
    assert http.put("/v1/sets/s?dry_run=true", json=body).json()["added"] == ["a", "big"]
    assert http.get("/v1/sets/s").status_code == 404
    assert http.put("/v1/sets/s", json=body).json()["queues"] == [{"name": "q", "change": "added"}]
    assert http.put("/v1/sets/s", json=body).json()["unchanged_count"] == 2
    assert http.get("/v1/sets").json() == {"items": [{"name": "s", "size": 2}]}
    assert (http.get("/v1/sets/s").json()["ids"], http.get(URL).json()["set"]) == (["a", "big"], "s")
    assert not http.put("/v1/sets/s", json={"rules": [body["rules"][0], {"Rules": [exported]}]}).json()[
        "changed"
    ]
    partial = http.put("/v1/sets/s", json={"rules": [{"Rules": [exported], "NextToken": "more"}]})
    assert "NextToken" in partial.json()["detail"]
    assert http.delete("/v1/sets/s").json()["removed"] == ["a", "big"] and matching(http, n=2) == []


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        (b'{"rules": [%b{}]}' % (b"{}," * 2_000_000), "too many rules"),
        (b'{"rules": [[%b{}]]}' % (b"{}," * 1_500_000), "bytes in an item"),
        (b'{"rules": [], "queues": {%b"q":{}}}' % (b'"q":{},' * 700_000), "bytes in the queues"),
        (b'{"rules": {}}', "not an array"),
    ],
    ids=["rules", "item", "queues", "object"],
)
def test_a_set_is_measured_before_it_is_decoded(http, body, cause):
    reply = http.put("/v1/sets/s?dry_run=true", content=body)
    assert reply.status_code in (413, 422) and cause in reply.text


def test_a_refused_set_lists_every_error_and_changes_nothing(http):
    http.put("/v1/sets/s", json={"rules": [{"id": "a", "expr": "n = 1"}]})
    problem = http.put("/v1/sets/s", json={"rules": [{"id": f"b{n}", "expr": "n >"} for n in range(60)]})
    assert problem.status_code == 422 and [one["id"] for one in problem.json()["errors"]] == [
        f"b{n}" for n in range(60)
    ]
    for body in (
        {},
        [],
        {"rules": []},
        {"rules": [{"id": "b", "expr": "n = 2"}, {"id": "a", "exp": "n = 1"}]},
    ):
        assert http.put("/v1/sets/s", json=body).status_code == 422
    assert matching(http, n=1) == ["a"]
