"""Takes events out of the envelopes in which services deliver them. Start with `table`."""
