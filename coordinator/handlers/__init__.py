"""The longer request handlers. Short ones stand beside their declarations in `coordinator.requests`.

Start with `publish`.
"""
