"""Finds rules where people keep them: in YAML, CloudFormation and SAM templates, Terraform's JSON and lists.

Users can thus load the files that they deploy, or the lists that AWS exports, without converting them. Start
with `file_kinds`, which chooses the format of a file. `collections` then splits a document into its rules.
"""
