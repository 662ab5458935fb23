"""Builds the manual as a web site with Sphinx, for ``make site``.

The pages stay plain Markdown that also works on GitHub, so `navigation` and `folders` supply what would
otherwise need Sphinx's own syntax. Start with `conf`.
"""
