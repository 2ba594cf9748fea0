"""The HTTP interface."""

from django.http import HttpRequest, JsonResponse
from django.urls import path

from notes.models import Note
from notes.tasks import count_words


def handle_notes(request: HttpRequest) -> JsonResponse:
    if request.method == "POST":
        note = Note.objects.create(text=request.POST["text"])
        count_words.delay(note.id)
    return JsonResponse({"notes": list(Note.objects.values())})


urlpatterns = [path("", handle_notes)]
