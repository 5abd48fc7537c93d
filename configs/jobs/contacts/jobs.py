"""The jobs of the site. Each line that only joins Django and zactor has a comment that says so."""

from datetime import date, datetime, timedelta

import django  # plumbing
import httpx
from django.conf import settings
from django.db import close_old_connections  # plumbing
from django.utils import timezone

from zactor import Actor, Cron, Keyed, Limit, Message, Workflow, on

django.setup()  # plumbing

from .models import Contact, DailyReport  # noqa: E402 - models need the set-up

crm_client = httpx.Client(base_url=settings.CRM_URL, timeout=10, trust_env=False)  # all threads of a process share it


class EnrichContact(Message[None]):
    """Starts the look-up of one contact."""

    id: int
    tenant: str
    is_urgent: bool = False


class MakeReport(Message[None]):
    """Starts the report of one day."""

    day: date


class Morning(Message[None]):
    """The message of the schedule."""

    due: datetime | None = None


def look_up(contact_id: int) -> str:
    """Ask the CRM for the company of a contact."""
    return crm_client.get(f"/companies/{contact_id}").raise_for_status().text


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
        company = await self.step(look_up, job.id, retries=5, limit=limit)
        await self.step(save_company, job.id, company, retries=10)
        return company


class Report(DjangoJob):
    """Writes the report of one day. The day is the key of the run."""

    async def run(self, message: MakeReport) -> int:
        """Write the report."""
        return await self.step(write_report, message.day, retries=10)


class Calendar(Actor, durable=True):
    """Starts the report of the day before, at six each morning."""

    reports: Keyed[MakeReport]
    schedule: Cron = Cron("0 6 * * *", "Europe/Berlin")

    def on_start(self) -> None:
        """Declare the schedule."""
        self.every(self.schedule, Morning())

    @on
    def morning(self, message: Morning) -> None:
        """Start the report."""
        day = message.due.date() - timedelta(days=1)
        self.tell(self.reports[day.isoformat()], MakeReport(day=day))
