"""The process that posts the notifications of queues with a webhook."""
