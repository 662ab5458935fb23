"""The work behind requests that is too long for their declarations in `coordinator.requests`.

Start with `publish`.
"""
