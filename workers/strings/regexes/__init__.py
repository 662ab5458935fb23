"""Compiles regular expressions into programs for `workers.kernels.strings.regex`.

RE2 defines the right answer, but calling it from Python costs more than most tests, so a kernel runs the
usual patterns. `parser` reads a pattern, or leaves it to RE2. `programs` writes the program when a text first
needs it.

RE2 is faster on some patterns, so each test has an allowance of steps that stands for RE2's time. A program
that exceeds the allowance on average is left to RE2 until the next build.
"""
