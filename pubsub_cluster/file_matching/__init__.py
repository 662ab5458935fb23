"""Matches rules against log files in one process, for ``pubsub-cluster match``.

The rules are either subscriptions or Sigma rules. Start with `detector`, which turns lines into detections.
`rules` loads the rules, and `event_form` prepares the events for them. Two modules only save time:
`projection` lets similar events share a result, and `warm_up` lets a small log finish without an index.
"""
