"""Hooks for Schemathesis, which `test_openapi` runs."""

import schemathesis


@schemathesis.hook
def before_load_schema(context, document):
    """Send no `Idempotency-Key`: Schemathesis reuses one, which gets 422 whatever the request."""
    for methods in document["paths"].values():
        for operation in methods.values():
            parameters = operation.get("parameters", [])
            operation["parameters"] = [one for one in parameters if one["name"] != "idempotency-key"]
