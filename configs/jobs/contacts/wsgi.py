"""The site for gunicorn. `--preload` imports the views, and so their client, before the workers are forked."""

from importlib import import_module

from django.core.wsgi import get_wsgi_application

application = get_wsgi_application()
import_module("contacts.views")
