"""The pages. There are no accounts: anybody may do anything."""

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
    rows = {"jobs": Job.objects.order_by("-is_open", "-pk"), "searches": Search.objects.all()}
    return render(request, "board/index.html", rows)


def edit_job(request: HttpRequest, pk: int | None = None) -> HttpResponse:
    form = JobForm(request.POST or None, instance=None if pk is None else get_object_or_404(Job, pk=pk))
    if not form.is_valid():
        return render(request, "board/form.html", {"form": form, "noun": "job"})
    return redirect(save(request, form, "The job is saved.", is_open=True))


def edit_search(request: HttpRequest, pk: int | None = None) -> HttpResponse:
    form = SearchForm(request.POST or None, instance=None if pk is None else get_object_or_404(Search, pk=pk))
    if not form.is_valid():
        return render(request, "board/form.html", {"form": form, "noun": "search"})
    search = save(request, form, "The search is saved.", is_paused=False)
    return redirect("edit_search", search.pk) if alerts.warnings_of(search.words) else redirect("index")


def save(request: HttpRequest, form: ModelForm, confirmation: str, **active: bool) -> Any:
    """Save a valid form, and return its row. A double click, or Back and Save, finds the first one again."""
    messages.success(request, confirmation)
    equal = type(form.instance).objects.filter(**form.cleaned_data, **active)
    return (None if form.instance.pk else equal.first()) or form.save()


@require_POST
def set_open(request: HttpRequest, pk: int, is_open: bool) -> HttpResponse:
    job = get_object_or_404(Job, pk=pk)
    job.is_open = is_open
    job.save()
    messages.success(request, f"The job is {'open again' if is_open else 'closed'}.")
    return redirect(job)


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
    path("jobs/<int:pk>/close", set_open, {"is_open": False}, name="close_job"),
    path("jobs/<int:pk>/reopen", set_open, {"is_open": True}, name="reopen_job"),
    path("searches/new", edit_search, name="new_search"),
    path("searches/<int:pk>", change_search, name="change_search"),
    path("searches/<int:pk>/edit", edit_search, name="edit_search"),
]
