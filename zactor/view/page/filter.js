// The search and the filters choose the messages and log lines that the timeline and the lists show.

import { FAILED, LOST, REFUSED } from "./run.js";
import { bisect } from "./text.js";

export const rank = level => ["warning", "error"].indexOf(level) + 1;

/** Returns a test for a search. Each word must fit: `text`, `"two words"`, `field=value`, `field>5`, `field<5`. */
export function matcher(query) {
  const bare = text => text.replace(/^"(.*)"$|^b'(.*)'$/s, "$1$2").toLowerCase();
  const tests = (query.match(/(?:"[^"]*"|\S)+/g) ?? []).map(word => {
    const [, name, sign, rest] = word.match(/^([\p{L}\d_]+)([=<>])(.*)$/su) ?? [];
    const wanted = bare(rest ?? word),
      has = text => text.toLowerCase().includes(wanted);
    if (!name) return (words, fields) => has(words) || Object.values(fields).some(has);
    const fits = text => (sign === "=" ? bare(text) === wanted : sign === "<" ? +text < +wanted : +text > +wanted);
    const inner = new RegExp(`[( ]${name}=("(?:[^"\\\\]|\\\\.)*"|[^,)]*)`, "g"); // a field of a value in a field
    return (_, fields) =>
      Object.hasOwn(fields, name)
        ? fits(fields[name])
        : Object.values(fields).some(text => [...text.matchAll(inner)].some(found => fits(found[1])));
  });
  return (words, fields) => tests.every(test => test(words, fields));
}

/** Returns what a view leaves of a run, or null if `goesOn`, which hears the share that is done, gave a search up. */
export async function filtered(run, { q, node, type, level, entity }, goesOn) {
  const lanes = run.nodes.map(each => !node || node === each.name || node === each.group);
  const actors = Uint8Array.from(run.lanes, (lane, name) => lanes[lane] && (!entity || run.names[name] === entity));
  const kinds = Uint8Array.from(run.shortNames, name => !type || name === type);
  let rows = chosen(run, actors, kinds);
  const fits = matcher((q = q.trim())),
    ofId = run.rowsOf(q);
  if (ofId.length) rows = Uint32Array.from(ofId);
  else if (q) rows = await searched(run, rows, fits, goesOn);
  const isFound = line => (ofId.length ? line.message === q : !q || fits(`${line.event} ${line.node}`, line.fields));
  const isOfEntity = line => !entity || [line.node, `${line.node.split("/")[0]}:${line.fields.key}`].includes(entity);
  const lines = run.lines.filter(
    line => (!node || lanes[line.lane]) && rank(line.level) >= rank(level) && isFound(line) && isOfEntity(line),
  );
  return rows && new Shown(run, rows, lines);
}

function chosen({ count, kind, sender, target }, actors, kinds) {
  const rows = new Uint32Array(count);
  let size = 0;
  for (let row = 0; row < count; row++) {
    if (kinds[kind[row]] && (actors[sender[row]] || actors[target[row]])) rows[size++] = row;
  }
  return rows.subarray(0, size);
}

async function searched(run, rows, fits, goesOn) {
  let size = 0;
  for (let index = 0; index < rows.length;) {
    const chunk = await run.chunkOf(rows[index]),
      first = rows[index] - (rows[index] % run.chunk);
    if (!goesOn(index / rows.length)) return null;
    if (first + run.chunk <= rows.at(-1)) run.chunkOf(first + run.chunk); // it is made while this one is searched
    for (; rows[index] < first + run.chunk; index++) {
      const row = rows[index],
        [fields, answer] = chunk[row - first];
      const words = `${run.typeOf(row)} ${run.senderOf(row)} ${run.targetOf(row)} ${run.endingOf(row)}`;
      const all = answer === null ? fields : { answer, ...fields };
      const hasKey = name => name.includes(":") && fits(words, { ...all, key: name.slice(name.indexOf(":") + 1) });
      if (fits(words, all) || hasKey(run.targetOf(row)) || hasKey(run.senderOf(row))) rows[size++] = row;
    }
  }
  return rows.subarray(0, size);
}

/** Rows and lines in the order of time, also for each lane. So any count between two times takes two bisections. */
class Shown {
  constructor(run, rows, lines) {
    Object.assign(this, { sent: run.sent, rows, lines, troubled: [] });
    const { lanes, target, flags } = run,
      sizes = new Uint32Array(run.nodes.length);
    for (let index = 0; index < rows.length; index++) sizes[lanes[target[rows[index]]]]++;
    const inLane = (this.inLane = Array.from(sizes, size => new Uint32Array(size)));
    sizes.fill(0);
    for (let index = 0; index < rows.length; index++) {
      const row = rows[index],
        lane = lanes[target[row]];
      inLane[lane][sizes[lane]++] = row;
      if (flags[row] & (FAILED | LOST)) this.troubled.push(row);
    }
    this.marks = run.nodes.map(() => [[], [], []]);
    for (const line of lines) this.marks[line.lane]?.[rank(line.level)].push(line);
    this.problems = problems(lines);
  }

  /** Returns how many of these rows were sent before a time. */
  before(at, rows = this.rows) {
    return bisect(rows.length, index => this.sent[rows[index]], at);
  }

  between(from, to) {
    return this.rows.subarray(this.before(from), this.before(to));
  }
}

/** Returns the first of each sort of error of each node, crashes first; then of each sort of warning of all nodes. */
function problems(lines) {
  const sortOf = ({ level, node, event, fields }) => {
    const source = event === "printed" ? fields.text : node;
    return JSON.stringify([event, level === "error" && source, fields.error ?? fields.reason ?? fields.fault]);
  };
  const weight = line => rank(line.level) + (line.event === "process_crashed" ? 0.5 : 0),
    troubles = lines.filter(line => rank(line.level) && !(line.event === "printed" && !line.fields.text));
  return [...Map.groupBy(troubles, sortOf).values()]
    .map(same => ({ ...same[0], times: same.length, otherNodes: new Set(same.map(line => line.node)).size - 1 }))
    .sort((one, other) => weight(other) - weight(one));
}

export const linesBefore = (at, lines) => bisect(lines.length, index => lines[index].at, at);

export const toneOf = flags => (flags & (FAILED | LOST) ? "error" : flags & REFUSED ? "warning" : "");
