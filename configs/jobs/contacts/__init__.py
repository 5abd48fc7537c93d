"""A Django site whose contacts get their company from a CRM, in background jobs."""

import os

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "contacts.settings")
