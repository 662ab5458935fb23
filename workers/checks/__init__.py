"""Confirms the candidates of subscriptions that have a check (`language.checks`). Start at `checker`."""
