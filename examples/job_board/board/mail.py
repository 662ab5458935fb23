"""The site's mail backends."""

from contextlib import suppress

from django.core.mail import EmailMessage
from django.core.mail.backends import console, smtp


class SmtpBackend(smtp.EmailBackend):
    def close(self) -> None:
        """An error at QUIT says nothing about the mail. If it were raised, the mail would be sent again."""
        with suppress(OSError):
            super().close()


class TerminalBackend(console.EmailBackend):
    def write_message(self, message: EmailMessage) -> None:
        """Print a mail as its reader sees it. Django would print it encoded for a mail server."""
        self.stream.write(f"To: {message.to[0]}\nSubject: {message.subject}\n\n{message.body}\n{'-' * 79}\n")
