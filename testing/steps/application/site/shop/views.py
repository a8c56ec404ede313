from django.conf import settings
from django.db import connection
from django.http import HttpResponse, JsonResponse
from django.urls import path

from .tasks import fulfil


def page(request):
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT added_in_{settings.RELEASE} FROM event LIMIT 1")
    return HttpResponse("<p>open</p>")


def order(request, name, seconds):
    fulfil.delay(name, seconds)
    return HttpResponse("ordered")


def query(request):
    """For the check, which may not reach the database."""
    with connection.cursor() as cursor:
        cursor.execute(request.body.decode())
        return JsonResponse({"rows": cursor.fetchall() if cursor.description else []})


urlpatterns = [path("", page), path("order/<name>/<int:seconds>", order), path("query", query)]
