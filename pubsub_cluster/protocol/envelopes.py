"""The values of the option ``envelope``, and the warning for an envelope that is matched unopened."""

from typing import Final

from pubsub_cluster.base.errors import CallerError

ENVELOPES: Final = {
    "cloudevents": "a CloudEvent in binary mode",
    "cloudwatch-logs": "a CloudWatch Logs batch",
    "sns": "an SNS message",
    "sqs": "an SQS message",
    "kinesis": "a Kinesis record",
    "lambda": "a Lambda delivery",
    "put-events": "a PutEvents entry",
    "kcat": "a Kafka record from kcat -J",
}
"""In the order in which ``auto`` tries them. `readers.envelopes` opens them."""
ENVELOPE_CHOICES: Final = ("auto", "none", *ENVELOPES)


def check_envelope(name: str | None) -> None:
    """Raise `CallerError` unless `name` is a value of the option, or None."""
    if name is not None and name not in ENVELOPE_CHOICES:
        raise CallerError("unknown envelope", seen=name, limit=list(ENVELOPE_CHOICES))


def unopened_warning(name: str, option: str) -> str:
    """Return the warning for an envelope; `option` is what the user writes before the value."""
    return (
        f"{ENVELOPES[name]} was taken as it stands, so rules do not see the events in it. "
        f"Use {option}{name} to open it, or {option}none to keep it as it is."
    )
