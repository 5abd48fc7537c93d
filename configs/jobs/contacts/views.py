"""The pages of the site. They start jobs, and say how far these are."""

from django.http import HttpRequest, JsonResponse
from django.shortcuts import get_object_or_404
from django.urls import path
from django.views.decorators.http import require_POST

from zactor import Client

from .jobs import EnrichContact
from .models import Contact

client = Client("jobs", lazy=True)  # plumbing


@require_POST
def enrich(request: HttpRequest, email: str) -> JsonResponse:
    """Add a contact, and have its company looked up, also once more."""
    contact, _ = Contact.objects.get_or_create(email=email)
    job = EnrichContact(id=contact.pk, tenant=email.partition("@")[2], is_urgent="urgent" in request.GET)
    key = request.headers.get("Idempotency-Key")
    status = client.start(f"enrich:{contact.pk}", job, 30, again=True, idempotency_key=key)
    return JsonResponse({"started": status.is_new}, status=202)


def show(_request: HttpRequest, email: str) -> JsonResponse:
    """Show a contact with the status of its job."""
    contact = get_object_or_404(Contact, email=email)
    status = client.status(f"enrich:{contact.pk}", 30)
    return JsonResponse({"company": contact.company, "job": status.status, "waits_for": status.waits_for})


urlpatterns = [path("contacts/<email>/enrich", enrich), path("contacts/<email>", show)]
