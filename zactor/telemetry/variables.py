"""The environment variables that turn spans on, and that name the set-up function. Pure."""

from __future__ import annotations

from collections.abc import Mapping

SETUP = "ZACTOR_SETUP"
"""Carries the key `setup` of a topology to its processes."""

EXPORTERS = "OTEL_TRACES_EXPORTER"

_ENDPOINTS = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")


def are_spans_off(variables: Mapping[str, str]) -> bool:
    """Return whether the variables forbid spans."""
    return _word(variables, "OTEL_SDK_DISABLED") == "true" or _word(variables, EXPORTERS) == "none"


def asking_variable(variables: Mapping[str, str]) -> str:
    """Return the name of a variable that asks for spans, or "" if none does."""
    asking = (name for name in (EXPORTERS, *_ENDPOINTS) if _word(variables, name))
    return "" if are_spans_off(variables) else next(asking, "")


def exporter_names(variables: Mapping[str, str]) -> list[str]:
    """Return the entry points of the wanted exporters. The standard's default is OTLP over HTTP."""
    protocol = _word(variables, "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL") or _word(variables, "OTEL_EXPORTER_OTLP_PROTOCOL")
    by_protocol = {"": "otlp_proto_http", "http/protobuf": "otlp_proto_http", "grpc": "otlp_proto_grpc"}
    otlp = by_protocol.get(protocol) or ("otlp_json_http" if protocol == "http/json" else f"otlp over {protocol}")
    names = [each.strip() for each in (_word(variables, EXPORTERS) or "otlp").split(",")]
    return [otlp if name == "otlp" else name for name in names if name]


def _word(variables: Mapping[str, str], name: str) -> str:
    return variables.get(name, "").strip().lower()
