"""Reads the types that users declare: annotations, dataclasses, structs and models of pydantic."""
