"""A CRM for this example: `gunicorn --threads 16 --bind 127.0.0.1:8082 crm`. nginx.conf has its limits."""

import time
from collections.abc import Callable


def application(environ: dict[str, str], start_response: Callable[..., object]) -> list[bytes]:
    """Answer with a company. Twenty contacts in a row are slow, so that each of the two limits is reached."""
    contact_id = int(environ["PATH_INFO"].rpartition("/")[2])
    time.sleep(0.9 if contact_id % 100 < 20 else 0.1)
    company = f"Company {contact_id}".encode()
    start_response("200 OK", [("Content-Length", str(len(company)))])
    return [company]
