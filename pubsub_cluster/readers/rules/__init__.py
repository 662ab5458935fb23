"""Rules where people keep them: YAML, CloudFormation and SAM templates, Terraform's JSON and AWS's lists.

`file_kinds` chooses the format of a file, and `collections` splits a document into its rules.
"""
