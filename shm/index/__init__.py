"""Defines the format of a *layout*, the immutable index of a catalogue's first rows.

The tuner writes a layout and the workers' kernels read it, so both take its format from here. A layout never
changes, which lets all workers share one copy without a lock. Later rows are matched as the *delta* until a
new layout replaces the old layout.

Start with `layout`. `code_space` turns constants into integer labels, and `blob` specifies the stored
clauses.
"""
