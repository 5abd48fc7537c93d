"""The jobs of the site. Each line that only joins Django and zactor has a comment that says so."""

from datetime import date, datetime, timedelta

import django  # plumbing
import httpx
from django.conf import settings
from django.db import close_old_connections  # plumbing
from django.utils import timezone

from zactor import Cron, Limit, Message, RetryAfter, Schedule, Workflow

django.setup()  # plumbing

from .models import Contact, DailyReport  # noqa: E402 - models need the set-up

crm_client = httpx.Client(base_url=settings.CRM_URL, timeout=10, trust_env=False)  # all threads of a process share it


class EnrichContact(Message[None]):
    """Starts the look-up of one contact."""

    id: int
    tenant: str
    is_urgent: bool = False


class Morning(Message[None]):
    """Starts the report. The schedule fills in its time."""

    due: datetime | None = None


def look_up(contact_id: int) -> str:
    """Ask the CRM for the company of a contact."""
    response = crm_client.get(f"/companies/{contact_id}")
    if response.status_code == httpx.codes.TOO_MANY_REQUESTS:
        raise RetryAfter(response.headers.get("Retry-After"), "the CRM answers 429", hold_key=True)
    return response.raise_for_status().text


def save_company(contact_id: int, company: str) -> None:
    """Store the answer of the CRM."""
    Contact.objects.filter(pk=contact_id).update(company=company, enriched_at=timezone.now())


def write_report(day: date) -> int:
    """Count the contacts of a day."""
    count = Contact.objects.filter(enriched_at__date=day).count()
    DailyReport.objects.update_or_create(day=day, defaults={"enriched": count})
    return count


class DjangoJob(Workflow):  # plumbing
    """Treats each attempt as Django treats a request: a broken or old connection is closed."""

    thread_pool_size: int = 8  # plumbing: each thread has a connection
    before_attempt = staticmethod(close_old_connections)  # plumbing
    after_attempt = staticmethod(close_old_connections)  # plumbing


class Enrich(DjangoJob):
    """Gets the company of a contact. Tenants take turns, and an urgent job goes first."""

    crm: Limit

    async def run(self, job: EnrichContact) -> str:
        """Call the CRM under its limit, and then the database."""
        limit = self.crm(job.tenant, priority=10 if job.is_urgent else 0)
        company = await self.step(look_up, job.id, retries=20, limit=limit)
        await self.step(save_company, job.id, company, retries=10)
        return company


class Report(DjangoJob):
    """Writes the report of the day before, at six each morning."""

    at: Cron = Cron("0 6 * * *", "Europe/Berlin")
    daily = Schedule(at, Morning())

    async def run(self, morning: Morning) -> int:
        """Write the report."""
        return await self.step(write_report, morning.due.date() - timedelta(days=1), retries=10)
