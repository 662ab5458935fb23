"""Builds a coordinator component with only the collaborators that a test needs."""

from dataclasses import fields
from typing import Any


def with_only(component: Any, **given: Any) -> Any:
    """Return `component(**given)` with None for every other collaborator, so that using one fails."""
    return component(**dict.fromkeys(field.name for field in fields(component)) | given)
