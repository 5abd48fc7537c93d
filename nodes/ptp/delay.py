"""The delay request-response mechanism, by which a slave measures its master's time (IEEE 1588-2019, 11.3). No I/O.

    master                    slave
      t1   ---- Sync ------->   t2
           ---- Follow_Up -->        carries t1
      t4   <--- Delay_Req ---   t3
           ---- Delay_Resp ->        carries t4

The master's clock gives t1 and t4, and the slave's clock gives t2 and t3. The path from the master takes
meanPathDelay + delayAsymmetry, and the path back takes meanPathDelay - delayAsymmetry (7.4.2). So:

    t2 - t1 = meanPathDelay + delayAsymmetry + offsetFromMaster
    t4 - t3 = meanPathDelay - delayAsymmetry - offsetFromMaster

    meanPathDelay    = ((t2 - t1) + (t4 - t3)) / 2
    offsetFromMaster = ((t2 - t1) - (t4 - t3)) / 2 - delayAsymmetry

Two equations cannot give three unknowns: **no exchange can measure delayAsymmetry.** Unequal paths are handled so:

- A user who knows delayAsymmetry sets `asymmetry_ns`. This file adds that value to both t1 and t4. Then t2 - t1
  shrinks and t4 - t3 grows by delayAsymmetry, so all later code sees two equal paths.
- Without the setting, the best guess of the offset is wrong by delayAsymmetry. But no path takes less than no time, so
  the error is at most meanPathDelay, and the slave's bounds are that wide (`zactor/clocks/bounds.py`). A wrong setting
  shifts the guess and the bounds alike.
- Unequal jitter, and a later change of one path, can be measured: `zactor/clocks/paths.py` does that. With
  `servo: pi` the guess does not use that model, and follows the formula above.

Example: the slave is 1000 ahead, and the paths take 300 from the master and 100 back. Then t2 - t1 = 1300 and
t4 - t3 = -900. The guess is 1100, within bounds of 900 to 1300. With `asymmetry_ns` = 100, the guess is 1000.

The diagram shows the standard's exchange, over UDP. If the master is an actor, its `DelayResp` also says when it left.
The departure and the arrival of that response then replace t1 and t2 (`on_delay_resp`).

This file only collects and corrects the timestamps. `PtpTimestamps.as_exchange` converts them for the estimator, which
does the arithmetic. The estimator is shared with NTP, so its offset is the *negative* of offsetFromMaster.
"""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from zactor.clocks.bounds import DRIFT_PPM, PPM, Exchange, shortest

from .messages import ANY_INTERVAL, Announce, DelayResp, FollowUp, Sync, interval_ns

FOR_SOMEBODY_ELSE = "a Delay_Resp for somebody else (9.5.7)"

BURST_COUNT = 5
"""The number of requests in a row to a master that is an actor. The shortest delay of each path counts."""

BURST_NS = 10_000_000
"""A burst ends after this time. With a distant master, more requests would gain nothing."""

ACCURACY_NS = {code: (10 if code % 2 else 25) * 10 ** ((code - 0x1F) // 2) for code in range(0x1F, 0x30)}
ACCURACY_NS[0x30] = 10_000_000_000
"""A grandmaster's largest error for each clockAccuracy: 10 ns, 25 ns, 100 ns, ... (table 5). Other codes count as 0."""

STAMP_ERROR_NS = 10_000
"""How wrong a timestamp by software may be. On a very short path, that can make a round trip slightly negative."""

UNBOUNDED = 0x31
"""The clockAccuracy "worse than 10 s", which gives no bound."""


class PtpTimestamps(NamedTuple):
    """The four timestamps of 11.3. t1 and t4 are the master's UTC, corrected; t2 and t3 are the slave's raw clock."""

    t1_ns: int  # the `Sync` leaves the master
    t2_ns: int  # the `Sync` arrives at the slave
    t3_ns: int  # the `DelayReq` leaves the slave
    t4_ns: int  # the `DelayReq` arrives at the master

    def as_exchange(self) -> Exchange:
        """Renumber the timestamps as in NTP: the `DelayReq` is the request, and the earlier `Sync` the response.

        The result's `offset_ns` is -offsetFromMaster, and its `delay_ns` is twice meanPathDelay.
        """
        return Exchange(t1=self.t3_ns, t2=self.t4_ns, t3=self.t1_ns, t4=self.t2_ns)


class DelayMeasurement(NamedTuple):
    """A finished exchange with the master. `bound_ns` is how far the master's timestamps can be from the true time."""

    exchange: Exchange
    bound_ns: int


class _TimedSync(NamedTuple):
    """A `Sync` whose `FollowUp` has arrived, too."""

    t1_ns: int
    t2_ns: int
    bound_ns: int  # the largest error of t1 against the grandmaster's time
    accuracy: int  # the grandmaster's clockAccuracy
    adjustment_ns: int  # was added to t1, and is added to each other timestamp of the master


class DelayMechanism:
    """Collects the timestamps of the exchanges with one master. `asymmetry_ns` is delayAsymmetry (7.4.2).

    Ignored messages are counted in `refused`, by reason.
    """

    timestamps: PtpTimestamps | None = None
    """The timestamps of the last `Sync` and the last answered request, for `zactor time exchange`."""

    def __init__(self, asymmetry_ns: int, refused: Counter[str]) -> None:
        self._asymmetry_ns = asymmetry_ns
        self._refused = refused
        self._last_sync: Sync | None = None
        self._last_sync_came_ns = 0
        self._early_follow_up: FollowUp | None = None  # has overtaken its `Sync`
        self._timed_sync: _TimedSync | None = None
        self._open_sequence: int | None = None  # of the request that waits for its response
        self._t3_ns = 0  # of the last request
        self._request_interval = ANY_INTERVAL  # the master's logMinDelayReqInterval
        self._burst: list[Exchange] = []

    def on_sync(self, message: Sync, came_ns: int, parent: Announce) -> bool:
        """Note t2, the arrival of the master's `Sync`.

        Return whether its `FollowUp`, with the send time, came first.
        """
        self._last_sync = message
        self._last_sync_came_ns = came_ns
        follow_up = self._early_follow_up
        self._early_follow_up = None
        return follow_up is not None and self.on_follow_up(follow_up, parent)

    def on_follow_up(self, message: FollowUp, parent: Announce) -> bool:
        """Note t1, the time at which the master's `Sync` left, and return True.

        If the `Sync` is still missing, keep the message for later and return False.
        """
        sync = self._last_sync
        if sync is None or sync.sequence != message.sequence:
            if self._early_follow_up is not None:
                self._refused["a Follow_Up without its Sync (9.5.5)"] += 1
            self._early_follow_up = message
            return False
        # 7.4.2: adding delayAsymmetry to t1 and t4 makes the two paths equal. The UTC offset turns TAI into UTC.
        adjustment_ns = self._asymmetry_ns - parent.utc_offset_s * 1_000_000_000
        # 11.3: time in transparent clocks is no part of the path, so the `Sync` counts as sent later.
        t1_ns = message.origin_ns + sync.correction_ns + message.correction_ns + adjustment_ns
        self._timed_sync = _TimedSync(t1_ns, self._last_sync_came_ns, message.bound_ns, parent.accuracy, adjustment_ns)
        return True

    def begin_burst(self) -> bool:
        """After a complete `Sync`, discard the exchanges of the last burst.

        Return whether a `DelayReq` may be sent: there is such a `Sync`, and the master's interval allows it (7.7.2.4).
        """
        if self._timed_sync is None:
            return False
        self._burst = []
        # Three quarters suffice: the last request left after its `Sync`, so a whole interval is never quite over.
        gap_ns_min = 0 if self._request_interval == ANY_INTERVAL else interval_ns(self._request_interval) * 3 // 4
        return self._t3_ns == 0 or self._timed_sync.t2_ns - self._t3_ns >= gap_ns_min

    def on_left(self, sequence: int, left_ns: int) -> None:
        """Note t3: the raw time at which the `DelayReq` with this sequence number has left."""
        self._open_sequence = sequence
        self._t3_ns = left_ns

    def on_delay_resp(self, message: DelayResp, came_ns: int) -> DelayMeasurement | bool:
        """Note t4, the arrival of the `DelayReq` at the master, and return the finished measurement.

        Return True instead if the burst needs another request, and False if the message is refused.
        """
        sync = self._timed_sync
        if message.sequence != self._open_sequence or sync is None:
            self._refused[FOR_SOMEBODY_ELSE] += 1
            return False
        self._open_sequence = None
        self._request_interval = message.interval
        t4_ns = message.received_ns - message.correction_ns + sync.adjustment_ns
        self.timestamps = PtpTimestamps(sync.t1_ns, sync.t2_ns, self._t3_ns, t4_ns)
        # Since the `Sync`, the master's clock has drifted, and so has the master's estimate of that drift.
        drift_ns = (came_ns - sync.t2_ns) * DRIFT_PPM // PPM + 1
        bound_ns = sync.bound_ns + 2 * drift_ns
        if not message.left_ns:
            # The standard's exchange, over UDP. The slave's own clock has drifted between t2 and t3, too.
            return self._measured(self.timestamps.as_exchange(), bound_ns + drift_ns, sync.accuracy)

        # Beyond the standard: an actor's `DelayResp` says when it left, and so takes the place of the `Sync`. That is
        # more exact, since a `Sync` has to wake the slave's process, which makes the path from the master longer.
        timestamps = PtpTimestamps(message.left_ns + sync.adjustment_ns, came_ns, self._t3_ns, t4_ns)
        self._burst.append(timestamps.as_exchange())
        if len(self._burst) < BURST_COUNT and came_ns - self._burst[0].t1 < BURST_NS:
            return True
        return self._measured(shortest(self._burst), bound_ns, sync.accuracy)

    def _measured(self, exchange: Exchange, bound_ns: int, accuracy: int) -> DelayMeasurement | bool:
        """Return the measurement, or False if it gives no bound of the true time."""
        if accuracy == UNBOUNDED:
            self._refused["a grandmaster that may be wrong by more than 10 s (table 5)"] += 1
            return False
        # The grandmaster's own error is the same in both timestamps, and so excuses no round trip.
        if not exchange.is_possible(bound_ns + STAMP_ERROR_NS):
            self._refused["timestamps or corrections that give a negative round trip"] += 1
            return False
        if not exchange.is_possible(bound_ns):
            bound_ns += 2 * STAMP_ERROR_NS
        return DelayMeasurement(exchange, bound_ns + ACCURACY_NS.get(accuracy, 0))
