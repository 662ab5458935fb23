"""Clusters store the digests of a set, so those of built conditions must stay as 0.5.0 made them."""

from pubsub_cluster import attr, point, search
from pubsub_cluster.calls.plans import Definition


def digests():
    plain = (attr("a") > 1e-7) & attr("b").is_in(["x", "y"]) | (attr("c") == "é")
    near = search("red -bike", ["t", "u"], "english") & point("y", "x").within(meters=5, lat=1.0, lon=2)
    rules = [
        {"id": 1, "owner": 7, "expr": (attr("a") > 1e-7) & (attr("b") == "x")},
        {"expr": near, "owner": None, "id": "2"},
        {"id": "3", "expr": near & plain, "metadata": {"b": 1, "a": 2}},
        {"expr": plain, "owner": "o"},
        {"owner": "o", "expr": plain},
    ]
    return Definition("s", rules, "ann").digests


def test_digests_are_those_of_0_5_0():
    assert digests() == {
        "1": 5193526852096640,
        "2": 7920725828899242,
        "3": 2806738305443523,
        "s/4a199b152ae83f229210bbcb": 2639632735375524,
    }
