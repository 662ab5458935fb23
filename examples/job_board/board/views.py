"""One page, with a form for jobs and one for searches. There are no accounts: anybody may do anything."""

from django.forms import modelform_factory
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.views.decorators.http import require_POST

from board.models import Job, Search

FORMS = {
    "job": modelform_factory(Job, fields=["title", "text", "salary"]),
    "search": modelform_factory(Search, fields=["email", "words", "salary_min", "rate"]),
}


def index(request: HttpRequest) -> HttpResponse:
    forms = {name: kind(request.POST if name in request.POST else None) for name, kind in FORMS.items()}
    for form in forms.values():
        if form.is_valid():
            form.save()
            return redirect("/")
    rows = {"jobs": Job.objects.filter(is_open=True).order_by("-pk"), "searches": Search.objects.all()}
    return render(request, "board/index.html", {"forms": forms, **rows})


@require_POST
def close_job(request: HttpRequest, id: int) -> HttpResponse:
    job = get_object_or_404(Job, pk=id)
    job.is_open = False
    job.save()
    return redirect("/")


@require_POST
def change_search(request: HttpRequest, id: int) -> HttpResponse:
    search = get_object_or_404(Search, pk=id)
    if "delete" in request.POST:
        search.delete()
    else:
        search.is_paused = "pause" in request.POST
        search.save()
    return redirect("/")


urlpatterns = [
    path("", index),
    path("jobs/<int:id>/close", close_job),
    path("searches/<int:id>", change_search),
]
