"""Records the papers' claims, and measures their systems in a real cluster."""
