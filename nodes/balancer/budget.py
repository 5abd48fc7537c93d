"""The budget of retries, which keeps retries from worsening an overload (Finagle). Pure.

Each admitted request earns a share of a retry, and each retry of a request that may have begun costs one. One kind of
retry is refunded: that of a sound request which was lost together with a *killer* (`isolation.py`). The killer has
ended, so such retries feed no storm. Without the refund, a few killers would spend the budget on the requests around
them.

If most deaths have no killer, a supposed killer was probably unlucky. So each retry after such a death withholds one
refund.

A killer is known only after its last attempt. So a lost request that finds the budget empty waits, while other retries
run that may bring a refund.
"""

from __future__ import annotations

from .isolation import DEATHS_MAX, SUSPECT_DEATHS
from .workers import Request, WorkerDeath

RETRY_SHARE = 0.2
"""Each admitted request earns this share of a retry."""

RETRIES_MAX = 100.0
"""The most retries that the budget saves up."""


class RetryBudget:
    """Counts the retries that one queue may still send. Add `RETRY_SHARE` to `count` for each admitted request."""

    def __init__(self) -> None:
        self.count = RETRIES_MAX
        self._held_back = 0.0  # the share of waiting requests that was earned while the budget was full
        self._deaths: dict[WorkerDeath, None] = {}  # those whose retries are paid, and may yet be refunded
        self._unexplained_count = 0  # recent retries after deaths without a killer; as many refunds are withheld

    @property
    def may_refund(self) -> bool:
        """Whether a retry is under way whose end may bring a refund."""
        return any(not (each.has_ended or each.unpaid_death) for death in self._deaths for each in death.lost)

    def pay(self, requests: list[Request]) -> list[Request]:
        """Pay for the retries of lost requests, and return those for which the budget is too small.

        Each refund depends on the attempts that expose a killer. So suspects go first, and a first retry leaves enough
        for the requests of earlier deaths. A request that was lost alone may borrow the refund that it would bring.
        """
        paid = [each for death in self._deaths for each in death.paid]
        kept_count = len([each for each in paid if each.deaths < SUSPECT_DEATHS and not each.has_ended])
        lent_count = len(list(filter(_is_sound, paid)))
        unpaid = []
        for request in sorted(requests, key=lambda each: -each.deaths):
            death = request.unpaid_death
            assert death is not None, "the request was lost"
            usable = self.count
            if request.deaths < SUSPECT_DEATHS:
                usable -= kept_count
            elif request.deaths > SUSPECT_DEATHS:
                usable += lent_count
            if usable < 1:
                unpaid.append(request)
                continue
            self.count -= 1
            request.unpaid_death = None
            death.paid.append(request)
            self._deaths[death] = None
        return unpaid

    def limit(self, waiting_count: int) -> None:
        """Keep `count` within its bound. A burst of requests gets its share as the requests leave the queue."""
        surplus = self._held_back + max(0, self.count - RETRIES_MAX)
        self._held_back = min(surplus, RETRY_SHARE * waiting_count)
        self.count = min(RETRIES_MAX, self.count + surplus - self._held_back)
        if self.count == RETRIES_MAX:
            self._unexplained_count = 0

    def settle(self, waiting_count: int) -> None:
        """Refund the retries of the sound requests around each killer. Forget the deaths whose retries have ended."""
        for death in list(self._deaths):
            if any(map(_is_killer, death.lost)):
                sound_count = len(list(filter(_is_sound, death.paid)))
                self.count += max(0, sound_count - self._unexplained_count)
                self._unexplained_count = max(0, self._unexplained_count - sound_count)
                death.paid = [each for each in death.paid if not each.has_ended]
            if all(each.has_ended for each in death.lost):
                self._unexplained_count += len(death.paid)
                death.lost = []  # the worker's record may live on
                death.paid.clear()
                del self._deaths[death]
        self.limit(waiting_count)


def _is_sound(request: Request) -> bool:
    """Return whether a request has ended, but not by a death."""
    return request.has_ended and request.unpaid_death is None


def _is_killer(request: Request) -> bool:
    """Return whether a request has ended because its last attempt, too, has cost a worker."""
    return request.has_ended and request.deaths >= DEATHS_MAX and request.unpaid_death is not None
