"""How a check of the simulation fails."""


class Violation(AssertionError):
    """Its arguments are the name of an invariant, and what was seen."""


def require(holds, invariant, *seen):
    if not holds:
        raise Violation(invariant, *seen)
