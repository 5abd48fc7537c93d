// Tells the periodic traffic of zactor's own systems, such as heartbeats, from the messages that a user looks for.

import { TIMER } from "./run.js";

const REPEATS_MIN = 3;
const ELECTION = /Vote|TimeoutNow|Prepare|Promise/; // messages of Raft and Paxos, which repeat while no leader is found

/** A gateway and a simulation's client may be zactor's own code, but they send requests. */
const speaksForUsers = node => node.kind.startsWith("gateway.") || node.name.startsWith("@");

/** Returns 1 for each row that zactor's own code sends repeatedly by itself, and that meets no trouble. */
function periodicRows(run) {
  const { count, names, shortNames, handlers, nodes, shipped, lanes, kind, sender, cause, flags } = run;
  const wires = new Set(handlers.map(([, wire]) => wire));
  for (const [, wire, , isUsers] of handlers) if (isUsers) wires.delete(wire);
  const isOwnType = names.map(name => wires.has(name.split("#")[0])),
    isElection = shortNames.map(name => ELECTION.test(name)),
    isOwnNode = nodes.map((node, lane) => shipped[lane] && !speaksForUsers(node)),
    found = new Uint8Array(count),
    repeats = new Uint32Array(names.length);
  if (!isOwnType.includes(true)) return found;
  for (let row = 0; row < count; row++) {
    if (!isOwnType[kind[row]]) continue;
    if (flags[row] & TIMER) found[row] = 1;
    else if (isOwnNode[lanes[sender[row]]]) found[row] = cause[row] >= 0 ? found[cause[row]] : 1;
    repeats[kind[row]] += found[row];
  }
  for (let row = 0; row < count; row++) {
    if (repeats[kind[row]] < REPEATS_MIN || isElection[kind[row]] || run.endingOf(row)) found[row] = 0;
  }
  return found;
}

const known = new WeakMap();

/** Divides the shown rows into `periodic` and `other`, each with `rows` and `inLane`. Null if none is periodic. */
export function divided(run, shown) {
  if (!known.has(shown)) {
    const marks = periodicRows(run);
    const part = mark => {
      const only = rows => rows.filter(row => marks[row] === mark);
      return { rows: only(shown.rows), inLane: shown.inLane.map(only) };
    };
    known.set(shown, marks.includes(1) ? { periodic: part(1), other: part(0) } : null);
  }
  return known.get(shown);
}
