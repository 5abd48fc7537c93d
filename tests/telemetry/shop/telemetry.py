"""The set-up of `tracing.md`. Sentry's transport writes to a file, so nothing leaves this computer."""

import json
import logging
import os

import sentry_sdk
from opentelemetry.instrumentation.httpx import HTTPXClientInstrumentor
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.integrations.otlp import OTLPIntegration
from sentry_sdk.transport import Transport


class ToFile(Transport):
    def capture_envelope(self, envelope) -> None:
        if (event := envelope.get_event()) is not None:
            with open(os.environ["SENTRY_FILE"], "a") as file:
                file.write(json.dumps(event, default=str) + "\n")


def setup() -> None:
    print("set up")
    HTTPXClientInstrumentor().instrument()
    if "SENTRY_FILE" in os.environ:
        sentry_sdk.init(
            dsn="http://key@127.0.0.1:1/1",
            transport=ToFile,
            auto_enabling_integrations=False,  # their imports take seconds
            data_collection={"stack_frame_variables": False},
            integrations=[
                LoggingIntegration(event_level=logging.ERROR),
                OTLPIntegration(setup_otlp_traces_exporter=False),
            ],
        )
        logging.getLogger("zactor.failures").setLevel(logging.ERROR)


def broken() -> None:
    raise KeyError("no DSN")
