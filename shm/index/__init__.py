"""The format of a layout, the immutable index of a catalogue.

Start with `layout`.
"""
