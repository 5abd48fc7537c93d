"""Builds a message from words by the two steps of `zactor ask`, without a running topology."""

from zactor.actor import describe
from zactor.cli.parsing.message_args import built, described, words_for


def build_message(kind, name, fields, body):
    message = describe(kind).messages[name]
    return built(message, words_for(described(message), fields, body))
