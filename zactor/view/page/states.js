// The state of each node at the moment that the map shows, and the traffic between nodes in the timeline's view.

import { LOST, TIMER, numberOf } from "./run.js";
import { bisect } from "./text.js";
import { isFollowing, moment, page, span } from "./view.js";

const RATE_SPAN_MIN = 1e9; // a rate over less than a second says little
const LIVE_SPAN = 5e9;
const URGENCY = ["down", "cut", "lead", "slow", "fault", "unknown", "role"];
const OF_THE_PAST = ["down", "unknown"]; // for the present, the processes themselves are asked

let known = {};

/** Returns the messages a second between lanes, by `from * lanes + to`, and those that wait in each lane's mailbox. */
export function traffic() {
  const { run } = page,
    to = Math.min(span()[1], run.last + 1),
    at = moment();
  const start = run.isLive && isFollowing() ? to - LIVE_SPAN : Math.min(span()[0], to - RATE_SPAN_MIN);
  const from = Math.min(to - 1, Math.max(run.first, start, run.whole < to ? run.whole : 0));
  const key = [run.reading, from, to, at].join();
  if (known.key !== key) known = { key, length: to - from, rates: rates(run, from, to), waiting: waiting(run, at) };
  return known;
}

export function rates({ count, sent, lanes, sender, target, nodes }, from, to) {
  const found = new Map(),
    [start, end] = [from, to].map(at => bisect(count, row => sent[row], at));
  for (let row = start; row < end;) {
    const first = row,
      key = lanes[sender[row]] * nodes.length + lanes[target[row]];
    while (++row < end && sender[row] === sender[first] && target[row] === target[first]);
    found.set(key, (found.get(key) ?? 0) + ((row - first) * 1e9) / (to - from));
  }
  return found;
}

/**
 * Returns a function that gives the time until which an unhandled message has waited. Only the log has it: its lines
 * name the last id that was dropped of a sender. For other reasons than these two, a message is dropped as it arrives.
 * A stop also drops the messages that a turn was offered and did not take, and these lack the flag `LOST`.
 */
function dropTimes(run) {
  const drops = run.lines
    .filter(line => ["dead_letter", "dead_letters"].includes(line.event))
    .map(({ at, fields }) => ({ ...fields, at, id: numberOf(fields.id) }))
    .sort((one, other) => Number(one.id - other.id));
  const byWay = Map.groupBy(drops, drop => `${drop.sender} ${drop.target}`);
  return row => {
    const own = byWay.get(`${run.senderOf(row)} ${run.targetOf(row)}`) ?? [],
      drop = own[bisect(own.length, index => own[index].id, run.id[row])];
    if (run.flags[row] & LOST) return ["stopped", "expired"].includes(drop?.reason) ? drop.at : -Infinity;
    return own.find(each => each.reason === "stopped" && each.id >= run.id[row])?.at ?? Infinity;
  };
}

function waiting(run, at) {
  const { count, sent, came, handled, lanes, target, flags, nodes } = run,
    droppedAt = dropTimes(run),
    found = new Uint32Array(nodes.length);
  const emptied = nodes.map(node => node.spans.findLast(each => each.sort === "down" && each.at < at)?.at ?? -Infinity);
  for (let row = 0; row < count && sent[row] <= at; row++) {
    if (sent[row] + handled[row] <= at || !(sent[row] + came[row] <= at) || flags[row] & TIMER) continue;
    if (isNaN(handled[row]) && droppedAt(row) <= at) continue;
    const lane = lanes[target[row]];
    if (handled[row] >= 0 || (nodes[lane].is_recorded && sent[row] > emptied[lane])) found[lane]++;
  }
  return found;
}

/** Returns what went wrong, by a line of the log. */
export function errorIn({ event, fields }) {
  if (event === "process_crashed") {
    const place = fields.message ?? fields.running;
    return `${fields.signal ?? fields.because ?? event}${place ? ` in ${place}` : ""}`;
  }
  if (event === "process_blocked" && fields.stack) return fields.stack.split("\n")[0];
  return fields.error ?? fields.because ?? fields.text ?? event;
}

/** Returns the state of each node. While a live run is followed, that is what `ps` and `top` say. */
export function states() {
  const { nodes } = page.run,
    at = moment(),
    { rates, waiting } = traffic(),
    incoming = nodes.map(() => 0),
    outgoing = nodes.map(() => 0);
  for (const [key, rate] of rates) {
    incoming[key % nodes.length] += rate;
    outgoing[Math.floor(key / nodes.length)] += rate;
  }
  return nodes.map((node, lane) => {
    const now = isFollowing() ? page.now?.get(node.name) : null,
      line = node.errors.findLast(each => each.at <= at);
    const spans = node.spans.filter(each => each.at <= at && at < each.until && !(now && OF_THE_PAST.includes(each.sort)));
    if (now && now.state !== "ready")
      spans.push({ sort: now.mailbox === null ? "down" : "slow", text: now.state, others: [] });
    for (const text of Object.keys(now?.warnings ?? {})) spans.push({ sort: "fault", text, others: [] });
    spans.sort((one, other) => URGENCY.indexOf(one.sort) - URGENCY.indexOf(other.sort));
    const error = now?.last_error || (line ? errorIn(line) : "");
    return {
      node,
      spans,
      now,
      state: now?.state ?? spans.find(each => OF_THE_PAST.includes(each.sort))?.text ?? (node.kind ? "ready" : "outside"),
      error: error.replace(`${node.name}: `, "").replace(`${node.name} failed`, "failed"),
      // The mailbox is null if the process does not answer, or was not recorded.
      mailbox: now ? now.mailbox : spans.some(each => each.sort === "unknown") ? null : waiting[lane],
      // The requests of a gateway pass no mailbox, so its rate is that of the messages which it sends for them.
      rate: node.kind.startsWith("gateway.") ? outgoing[lane] : (now?.handled_per_s ?? incoming[lane]),
    };
  });
}
