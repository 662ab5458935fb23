"""The pages. There are no accounts: anybody may do anything."""

from hashlib import sha256
from typing import Any

from django.contrib import messages
from django.forms import ModelForm
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.views.decorators.http import require_POST
from django.views.generic import DetailView

from board import alerts
from board.forms import JobForm, SearchForm
from board.models import Job, Search


def index(request: HttpRequest) -> HttpResponse:
    rows = {"jobs": Job.objects.filter(is_open=True).order_by("-pk"), "searches": Search.objects.all()}
    return render(request, "board/index.html", rows)


def edit_job(request: HttpRequest, pk: int | None = None) -> HttpResponse:
    form = JobForm(request.POST or None, instance=None if pk is None else get_object_or_404(Job, pk=pk))
    if not form.is_valid():
        return render(request, "board/form.html", {"form": form, "noun": "job"})
    return redirect(save(request, form, "The job is saved."))


def edit_search(request: HttpRequest, pk: int | None = None) -> HttpResponse:
    form = SearchForm(request.POST or None, instance=None if pk is None else get_object_or_404(Search, pk=pk))
    if not form.is_valid():
        return render(request, "board/form.html", {"form": form, "noun": "search"})
    search = save(request, form, "The search is saved.")
    return redirect("edit_search", search.pk) if alerts.warnings_of(search.words) else redirect("index")


def save(request: HttpRequest, form: ModelForm, confirmation: str) -> Any:
    """Save a valid form, and return its row."""
    messages.success(request, confirmation)
    if form.instance.pk:
        return form.save()
    # Each page has another CSRF token, so only a repeat of the same submission has the same fields.
    submission = sha256(request.POST.urlencode().encode()).hexdigest()
    return type(form.instance).objects.get_or_create(submission=submission, defaults=form.cleaned_data)[0]


@require_POST
def close_job(request: HttpRequest, pk: int) -> HttpResponse:
    job = get_object_or_404(Job, pk=pk)
    job.is_open = False
    job.save()
    messages.success(request, "The job is closed.")
    return redirect("index")


@require_POST
def change_search(request: HttpRequest, pk: int) -> HttpResponse:
    search = Search.objects.filter(pk=pk).first()
    if search is None or "delete" in request.POST:
        Search.objects.filter(pk=pk).delete()
        messages.success(request, "The search is deleted.")
    else:
        search.is_paused = "pause" in request.POST
        search.save()
        messages.success(request, f"The search is {'paused' if search.is_paused else 'resumed'}.")
    return redirect("index")


urlpatterns = [
    path("", index, name="index"),
    path("jobs/new", edit_job, name="new_job"),
    path("jobs/<int:pk>", DetailView.as_view(model=Job), name="job"),
    path("jobs/<int:pk>/edit", edit_job, name="edit_job"),
    path("jobs/<int:pk>/close", close_job, name="close_job"),
    path("searches/new", edit_search, name="new_search"),
    path("searches/<int:pk>", change_search, name="change_search"),
    path("searches/<int:pk>/edit", edit_search, name="edit_search"),
]
