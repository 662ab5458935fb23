"""Envelopes as services send them, each with the events that it holds."""

import base64
import gzip
import json


def encoded(value):
    return json.dumps(value).encode()


def base64_of(data):
    return base64.b64encode(data).decode()


def sqs_record(body):
    return {"messageId": "1", "receiptHandle": "h", "body": body, "eventSource": "aws:sqs"}


def kinesis_record(data):
    return {"kinesis": {"partitionKey": "1", "data": base64_of(data)}, "eventSource": "aws:kinesis"}


def put_entry(detail):
    return {"Source": "shop", "DetailType": "Order", "Detail": detail}


def log_batch(*messages, group="app"):
    events = [{"id": str(at), "timestamp": at, "message": text} for at, text in enumerate(messages)]
    return {"messageType": "DATA_MESSAGE", "logGroup": group, "logEvents": events}


def lambda_logs(data):
    return {"awslogs": {"data": base64_of(gzip.compress(data))}}


HEAVY, LIGHT = '{"kg": 25}', '{"kg": 1}'
NOTIFICATION = {
    "Type": "Notification",
    "TopicArn": "parcels",
    "Message": "hello",
    "MessageAttributes": {"kg": {"Type": "Number", "Value": "25"}},
}
PUBLISH_BATCH = {
    "TopicArn": "parcels",
    "PublishBatchRequestEntries": [
        {"Id": "1", "Message": "a", "MessageAttributes": {"kg": {"DataType": "Number", "StringValue": "25"}}},
        {"Id": "2", "Message": "b"},
    ],
}
LOGS = encoded(log_batch(HEAVY, "started"))

ENVELOPES = {
    "notification": ("sns", NOTIFICATION, "kg", [25]),
    "notification in SQS": ("sns", {"Records": [sqs_record(json.dumps(NOTIFICATION))]}, "kg", [25]),
    "PublishBatch": ("sns", PUBLISH_BATCH, "kg", [25, None]),
    "SQS": ("sqs", {"Records": [sqs_record(HEAVY), sqs_record(LIGHT)]}, "body.kg", [25, 1]),
    "ReceiveMessage": ("sqs", {"Messages": [{"ReceiptHandle": "h", "Body": HEAVY}]}, "body.kg", [25]),
    "SendMessage": ("sqs", {"QueueUrl": "q", "MessageBody": HEAVY, "MessageAttributes": {}}, "body.kg", [25]),
    "SendMessageBatch": (
        "sqs",
        {"QueueUrl": "q", "Entries": [{"Id": "1", "MessageBody": LIGHT}, {"Id": "2", "MessageBody": HEAVY}]},
        "body.kg",
        [1, 25],
    ),
    "Kinesis": ("kinesis", {"Records": [kinesis_record(HEAVY.encode())]}, "data.kg", [25]),
    "GetRecords": (
        "kinesis",
        {"Records": [{"Data": base64_of(HEAVY.encode()), "PartitionKey": "1"}]},
        "data.kg",
        [25],
    ),
    "Firehose delivery": (
        "kinesis",
        {"requestId": "r", "timestamp": 1, "records": [{"data": base64_of(HEAVY.encode())}]},
        "data.kg",
        [25],
    ),
    "logs in Firehose": (
        "cloudwatch-logs",
        {
            "invocationId": "i",
            "deliveryStreamArn": "a",
            "records": [{"data": base64_of(gzip.compress(LOGS))}],
        },
        "kg",
        [25, None],
    ),
    "Kafka in Lambda": (
        "lambda",
        {"eventSource": "aws:kafka", "records": {"t-0": [{"value": base64_of(HEAVY.encode())}]}},
        "value.kg",
        [25],
    ),
    "RabbitMQ": (
        "lambda",
        {"eventSourceArn": "arn:b", "rmqMessagesByQueue": {"q::/": [{"data": base64_of(HEAVY.encode())}]}},
        "data.kg",
        [25],
    ),
    "ActiveMQ": (
        "lambda",
        {
            "eventSource": "aws:mq",
            "messages": [{"data": base64_of(each.encode())} for each in (LIGHT, HEAVY)],
        },
        "data.kg",
        [1, 25],
    ),
    "PutEvents": ("put-events", {"Entries": [put_entry(LIGHT), put_entry(HEAVY)]}, "detail.kg", [1, 25]),
    "kcat": (
        "kcat",
        {"topic": "t", "partition": 0, "offset": 7, "tstype": "create", "key": None, "payload": HEAVY},
        "kg",
        [25],
    ),
    "PutEvents entries": ("put-events", [put_entry(HEAVY)], "detail.kg", [25]),
    "logs": ("cloudwatch-logs", json.loads(LOGS), "kg", [25, None]),
    "logs in Lambda": ("cloudwatch-logs", lambda_logs(LOGS), "kg", [25, None]),
    "logs in Kinesis": (
        "cloudwatch-logs",
        {"Records": [kinesis_record(gzip.compress(LOGS))]},
        "kg",
        [25, None],
    ),
    "log search": ("cloudwatch-logs", {"events": [{"logStreamName": "s", "message": HEAVY}]}, "kg", [25]),
}
"""The envelope's name, a document, a field, and its value in each event."""

SUBSCRIBE_URL = "https://sns.invalid/?Action=ConfirmSubscription&Token=abc"
CONFIRMATION = {
    "Type": "SubscriptionConfirmation",
    "TopicArn": "parcels",
    "Message": "Please confirm.",
    "SubscribeURL": SUBSCRIBE_URL,
}
PROBE = log_batch("CWL CONTROL MESSAGE", group="") | {"messageType": "CONTROL_MESSAGE"}
