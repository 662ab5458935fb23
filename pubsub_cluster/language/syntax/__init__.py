"""The text, JSON and Python forms of an expression.

Start with `text_form`.
"""
