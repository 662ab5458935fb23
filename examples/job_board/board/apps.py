"""The application."""

from importlib import import_module

from django.apps import AppConfig


class BoardConfig(AppConfig):
    name = "board"

    def ready(self) -> None:
        import_module("board.alerts")  # it connects the signals
