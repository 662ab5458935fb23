"""The site's mail backend."""

from contextlib import suppress

from django.core.mail.backends import smtp


class EmailBackend(smtp.EmailBackend):
    def close(self) -> None:
        """An error at QUIT says nothing about the mail. If it were raised, the mail would be sent again."""
        with suppress(OSError):
            super().close()
