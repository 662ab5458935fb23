"""Settings for trying the site on one's own machine."""

import os
from pathlib import Path

DATA = Path(os.environ.get("JOB_BOARD_DATA", Path(__file__).parents[1] / "data"))
PUBSUB_CLUSTER = DATA / "cluster"

if "JOB_BOARD_SMTP_PORT" not in os.environ:
    EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"
EMAIL_PORT = int(os.environ.get("JOB_BOARD_SMTP_PORT", 25))
EMAIL_TIMEOUT = 30
DEFAULT_FROM_EMAIL = "jobs@example.com"
TIME_ZONE = "Europe/Berlin"

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": DATA / "site.sqlite",
        "ATOMIC_REQUESTS": True,  # a row and the note of its change are saved together
        "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 30},  # several processes write
    }
}
DEBUG = True
SECRET_KEY = "only for trying it out"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["board"]
MIDDLEWARE = ["django.middleware.csrf.CsrfViewMiddleware"]
ROOT_URLCONF = "board.views"
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
