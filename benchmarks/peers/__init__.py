"""JSON bytes in, subscription ids out: this project beside event-ruler and quamina."""
