"""Places each clause in one of the chosen tables or in a slot, and writes the layout's arrays.

An event checks all clauses under a key together. They are therefore stored side by side, in *sections* of
clauses with the same shape, which the kernel tests a column at a time. `shm.index.blob` specifies the format.

Start with `pack`.
"""
