"""Compiles regular expressions for `workers.kernels.strings.regex`."""
