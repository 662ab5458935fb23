"""The released import path of `language.syntax.text_form`."""

from pubsub_cluster.language.syntax.text_form import format_text, parse_text

__all__ = ["format_text", "parse_text"]
