"""The words in which the store refused changes up to version 0.6.0. Only replays use them."""

OLD_REFUSALS = {
    "there is no lease {}: it has ended, or never existed": "there is no lease {}: it has ended, or never was",
    "lease {} has {} keys, and the limit is {}; use another lease": "lease {} has {} keys of {}; take another one",
    "too many leases: the limit is {}; share a lease among keys, or revoke some": (
        "there are {} leases; use one for several keys, or revoke some"
    ),
    "a condition cannot compare a key's {} with an object of type {}": "a condition compares a {} with a {}",
    "a transaction cannot both put and delete {}": "the transaction puts and deletes {}",
    "cannot return more than {} bytes of previous values; pass `limit` to delete fewer keys": (
        "previous values have more than {} bytes; delete them with a limit"
    ),
    "the range has more than {} keys; pass `limit` to delete them in batches": (
        "the range has more than {} keys; delete them with a limit, until there are no more"
    ),
    "the transaction would return more than {} bytes; ask for less at once": (
        "the answers have more than {} bytes; ask for less at once"
    ),
    "the store cannot decode this change: {}": "this is nothing that the store does: {}",
}
"""Maps each present text to its old text; see `zactor.replication.old_wording`."""
