"""Two extensions of the site of saved searches, as source that runs among the names of that guide."""

PRICE_CUTS = """
def events_of(rows):
    yield from map(dict, rows)
    for row in rows:
        yield from ({"id": row["id"], "cuts": n, "version": row["version"]} for n in range(row["cuts"]))
"""
MAIL_RATES = """
client.queue_put("instant", owner_prefix="instant/", digest_s=1, **once)


def subscribe(user, name, form, rates):
    ends = [since for since, _ in rates[1:]] + [float("inf")]
    for n, (since, rate) in enumerate(rates):
        rule = rule_of(form) & attr("listed").between(since, ends[n], hi_open=True)
        id = f"{user}/{name}/{n}" if n else f"{user}/{name}"
        client.subscribe(rule, id=id, owner=f"{rate}/{user}", replace=True)


def erase(user):
    for rate in "instant", "daily":
        client.erase_owner(f"{rate}/{user}")
"""
RECIPES = [PRICE_CUTS, MAIL_RATES]
