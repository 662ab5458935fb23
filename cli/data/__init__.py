"""Commands that subscribe, publish and listen.

Start with `publish`.
"""
