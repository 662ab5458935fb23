"""The forms for a job and for a search."""

import re
from decimal import Decimal
from typing import Any, ClassVar

from django import forms
from django.conf import settings
from django.core.validators import RegexValidator
from django.utils.html import escape
from django.utils.safestring import mark_safe

from board import alerts
from board.models import Job, Search
from pubsub_cluster import CallerError

SEARCH_HINT = (
    'All words must occur. You can also search for a phrase, <code>"data engineer"</code>; for either word, '
    "<code>python OR rust</code>; without a word, <code>java -senior</code>; or for a beginning, "
    "<code>develop*</code>."
)


class SalaryField(forms.IntegerField):
    """A text box: a browser's box for numbers would send both `60k` and `60.000` as 60."""

    widget = forms.TextInput

    def __init__(self, **options: Any) -> None:
        errors = {"invalid": "Enter a whole amount, such as 60000, 60,000 or 60k."}
        super().__init__(**options | {"min_value": 0, "error_messages": errors})

    def to_python(self, value: Any) -> int | None:
        text = (value or "").strip()
        if thousands := re.fullmatch(r"(\d{1,6}(?:[.,]\d\d?)?) ?[kK]", text):
            return int(Decimal(thousands[1].replace(",", ".")) * 1000)
        if re.fullmatch(r"\d{1,3}([.,'\s])\d{3}(\1\d{3})*", text):
            text = re.sub(r"\D", "", text)
        amount: int | None = super().to_python(text)
        return amount


class TextField(forms.CharField):
    """A browser counts a line break as one character, but sends two."""

    widget = forms.Textarea

    def to_python(self, value: Any) -> str | None:
        text: str | None = super().to_python(value and value.replace("\r\n", "\n"))
        return text


class JobForm(forms.ModelForm):
    title = forms.CharField(
        max_length=200, validators=[RegexValidator(r"[\0-\x1f\x7f-\x9f]", inverse_match=True)]
    )
    text = TextField(max_length=10_000, required=False)
    salary = SalaryField(required=False)

    class Meta:
        model = Job
        fields = ("title", "text", "salary")


class SearchForm(forms.ModelForm):
    words = forms.CharField(max_length=200, required=False, help_text=SEARCH_HINT)
    salary_min = SalaryField(label="Lowest salary", required=False)

    class Meta:
        model = Search
        fields = ("words", "salary_min", "email", "rate")
        labels: ClassVar = {"rate": "Send mails"}
        help_texts: ClassVar = {
            "rate": f"Times are in {settings.TIME_ZONE}. No mail goes out without a new job."
        }

    def clean_words(self) -> str:
        words: str = self.cleaned_data["words"]
        try:
            alerts.warnings_of(words)
        except CallerError as error:
            raise forms.ValidationError(with_code(error.condition)) from error
        return words

    def warnings(self) -> list[str]:
        """Return the warnings about the saved words."""
        is_saved = self.instance.pk and not self.is_bound
        return list(map(with_code, alerts.warnings_of(self.instance.words))) if is_saved else []


def with_code(message: str) -> str:
    """Return a message of the library as HTML. It puts what the user has typed between backquotes."""
    html: str = mark_safe(re.sub("`([^`]+)`", r"<code>\1</code>", escape(message)))
    return html
