"""Every feature through each interface. `meter` times the rows, and the other modules have their groups."""
