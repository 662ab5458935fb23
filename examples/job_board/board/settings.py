"""Settings for trying the site on one's own machine."""

import os
from pathlib import Path
from urllib.parse import urlsplit

DATA = Path(os.environ.get("JOB_BOARD_DATA", Path(__file__).parents[1] / "data"))
# With None, a client follows PUBSUB_CLUSTER_ENDPOINT and PUBSUB_CLUSTER_CREDENTIALS.
PUBSUB_CLUSTER = None if os.environ.get("PUBSUB_CLUSTER_ENDPOINT") else DATA / "cluster"

MAILERS: dict[str, dict[str, object]] = {"default": {"BACKEND": "board.mail.TerminalBackend"}}
if port := os.environ.get("JOB_BOARD_SMTP_PORT"):
    options = {"host": "localhost", "port": int(port), "timeout": 30}
    MAILERS["default"] = {"BACKEND": "board.mail.SmtpBackend", "OPTIONS": options}
DEFAULT_FROM_EMAIL = "jobs@example.com"
SITE_URL = os.environ.get("JOB_BOARD_URL", "http://127.0.0.1:8000").rstrip("/")  # for the links in mails
TIME_ZONE = "Europe/Berlin"

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": DATA / "site.sqlite",
        "ATOMIC_REQUESTS": True,  # a row and the note of its change are saved together
        "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 30},  # several processes write
    }
}
ALLOWED_HOSTS = ["localhost", "127.0.0.1", "[::1]", urlsplit(SITE_URL).hostname]
LOGGING = {  # Django's own default shows an error only with DEBUG
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"]},
}
SECRET_KEY = "only for trying it out"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["board"]
MIDDLEWARE = [
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
MESSAGE_STORAGE = "django.contrib.messages.storage.cookie.CookieStorage"
ROOT_URLCONF = "board.views"
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": ["django.contrib.messages.context_processors.messages"]},
    }
]
