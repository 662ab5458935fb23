"""Quotes users' text in the commands that messages suggest."""

import shlex


def shell_word(text: str) -> str:
    """Return `text` as one printable word, which gives the same text when it is pasted into a shell."""
    if text.isprintable():
        return shlex.quote(text)
    return "$'" + "".join(map(_escaped, text)) + "'"


def _escaped(character: str) -> str:
    if character.isprintable() and character not in "'\\":
        return character
    # These surrogates stand for the bytes of a file name that is not UTF-8.
    errors = "surrogateescape" if "\udc80" <= character <= "\udcff" else "surrogatepass"
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors=errors))
