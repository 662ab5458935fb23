"""The forms for a job and for a search."""

import re
from decimal import Decimal
from typing import Any

from django import forms
from django.core.validators import RegexValidator

from board import alerts
from board.models import Job, Search
from pubsub_cluster import CallerError

SEARCH_HINT = 'All words must occur. Try "data engineer", python OR rust, java -senior or develop*.'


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


class JobForm(forms.ModelForm):
    title = forms.CharField(
        max_length=200, validators=[RegexValidator(r"[\0-\x1f\x7f-\x9f]", inverse_match=True)]
    )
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

    def clean_words(self) -> str:
        words: str = self.cleaned_data["words"]
        try:
            alerts.warnings_of(words)
        except CallerError as error:
            raise forms.ValidationError(error.condition) from error
        return words

    def warnings(self) -> list[str]:
        """Return the warnings about the saved words."""
        return alerts.warnings_of(self.instance.words) if self.instance.pk and not self.is_bound else []
