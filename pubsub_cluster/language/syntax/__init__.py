"""Reads and writes the three forms of an expression: text, JSON and Python.

People type the text form, programs exchange the JSON form, and Python code can build conditions with
operators. All three become the same tree (`language.expression`) and share the checks of `wellformed`, so a
mistake gets the same error in each form. Start with `text_form`, and then read `json_form` and `python_form`.
"""
