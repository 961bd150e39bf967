import json

from django.http import JsonResponse
from django.urls import path
from django.utils.module_loading import import_string

from shop.models import Ticket
from titan.errors import Unavailable, UnknownOutcome
from titan.sdk import TitanClient

client = TitanClient()


def submit(request):
    calls, futures = json.loads(request.body), {}
    tickets = [Ticket(key=call["key"], task=call["task"]) for call in calls]
    Ticket.objects.bulk_create(tickets, ignore_conflicts=True)
    try:
        for call in calls:
            task = import_string(f"shop.{call['task']}")
            inputs = [futures[it] if it in futures else client.future(it) for it in call["inputs"]]
            once = task.options(idempotency_key=call["key"], **call["options"])
            futures[call["key"]] = once.submit(call["key"], *inputs)
    except (Unavailable, UnknownOutcome) as error:
        return JsonResponse({"error": str(error)}, status=503)
    return JsonResponse({key: future.id for key, future in futures.items()}, status=202)


urlpatterns = [path("calls", submit)]
