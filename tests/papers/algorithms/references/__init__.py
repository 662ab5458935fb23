"""Plain Python versions of the papers' kernels, which the tests compare them with."""
