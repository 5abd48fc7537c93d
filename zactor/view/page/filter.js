// The search and the filters choose the messages and log lines that the timeline and the lists show.

import { FAILED, LOST, REFUSED, numberOf } from "./run.js";
import { bisect } from "./text.js";

/** The events that tell of the failure or the loss of a message. */
export const OF_A_MESSAGE = ["handler_failed", "dead_letter", "process_crashed", "process_blocked", "bad_answer"];

export const rank = level => ["warning", "error"].indexOf(level) + 1;

/** A message's texts are shown with the escapes of JSON, and those of a log line without. A search finds both. */
const spellings = text => (text.includes("\\") ? [text, text.replace(/\\(["\\])/g, "$1")] : [text]);
const bare = text => text.replace(/^"(.*)"$|^b'(.*)'$/s, "$1$2").toLowerCase();

const SIGNS = {
  "=": (text, wanted) => spellings(bare(text)).includes(wanted),
  "!=": (text, wanted) => !SIGNS["="](text, wanted),
  "<": (text, wanted) => +text < +wanted,
  "<=": (text, wanted) => +text <= +wanted,
  ">": (text, wanted) => +text > +wanted,
  ">=": (text, wanted) => +text >= +wanted,
};

/**
 * Returns a test for a search. Each word must fit: `text`, `"two words"`, `field=value`, `field>=5`, and so on. Only a word
 * with their name finds `facts`. The test's `doubts` say why a word may have found nothing so far.
 */
export function matcher(query) {
  const doubts = new Map();
  const tests = (query.match(/(?:"[^"]*"|\S)+/g) ?? []).map(word => {
    const [, name, sign, rest] = word.match(/^([\p{L}\d_]+)([<>!]=|[=<>])(.*)$/su) ?? [];
    const wanted = bare(rest ?? word),
      has = text => spellings(text.toLowerCase()).some(each => each.includes(wanted));
    if (!name) return (words, fields) => has(words) || Object.values(fields).some(has);
    const needsNumber = /[<>]/.test(sign) && isNaN(wanted || NaN),
      inner = new RegExp(`(?<![\\w.])${name}=("(?:[^"\\\\]|\\\\.)*"|b'[^']*'|[^,)"\\s]*)`, "g"); // within a value or a text
    doubts.set(word, needsNumber ? `${name}${sign} needs a number.` : `Nothing has a field ${name}.`);
    return (words, fields, facts) => {
      const values = Object.hasOwn(fields, name)
        ? [fields[name]]
        : [words, ...Object.values(fields)].flatMap(text => Array.from(text.matchAll(inner), found => found[1]));
      if (Object.hasOwn(facts, name)) values.push(...facts[name]);
      if (values.length && !needsNumber) doubts.delete(word);
      return values.some(text => SIGNS[sign](text, wanted));
    };
  });
  const fits = (words, fields, facts = {}) => tests.filter(test => test(words, fields, facts)).length === tests.length;
  return Object.assign(fits, { doubts });
}

/** Returns what a view leaves of a run, or null if `goesOn`, which hears the share that is done, gave a search up. */
export async function filtered(run, { q, node, type, level, entity }, goesOn) {
  const lanes = run.nodes.map(each => !node || node === each.name || node === each.group);
  const actors = Uint8Array.from(run.lanes, (lane, name) => lanes[lane] && (!entity || run.names[name] === entity));
  const kinds = Uint8Array.from(run.shortNames, name => !type || name === type);
  const fits = matcher((q = q.trim())),
    ofId = run.rowsOf(q);
  let found = ofId.length ? Uint32Array.from(ofId) : ofKinds(run, kinds); // at all nodes
  if (q && !ofId.length) found = await searched(run, found, fits, goesOn);
  if (!found) return null;
  const isChosen = row => actors[run.sender[row]] || actors[run.target[row]],
    rows = (node || entity) && !ofId.length ? found.filter(isChosen) : found;
  const isFound = line => (ofId.length ? line.message === q : !q || fits(`${line.event} ${line.node}`, line.fields));
  const isOfEntity = line => !entity || [line.node, `${line.node.split("/")[0]}:${line.fields.key}`].includes(entity);
  const lines = run.lines.filter(
    line => isFound(line) && (!node || lanes[line.lane]) && rank(line.level) >= rank(level) && isOfEntity(line),
  );
  return Object.assign(new Shown(run, rows, lines), { found, doubts: [...fits.doubts.values()] });
}

function ofKinds({ count, kind }, kinds) {
  const rows = new Uint32Array(count);
  let size = 0;
  for (let row = 0; row < count; row++) if (kinds[kind[row]]) rows[size++] = row;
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
      const key = [run.senderOf(row), run.targetOf(row)].flatMap(name => name.match(/(?<=:).*/s) ?? []),
        outcome = [run.outcomeOf(row), ...(run.flags[row] & FAILED ? ["failed"] : [])];
      if (fits(words, answer === null ? fields : { answer, ...fields }, { key, outcome })) rows[size++] = row;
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
    this.problems = problems(run, lines, this.troubled);
  }

  /** Returns how many of these rows were sent before a time. */
  before(at, rows = this.rows) {
    return bisect(rows.length, index => this.sent[rows[index]], at);
  }

  between(from, to) {
    return this.rows.subarray(this.before(from), this.before(to));
  }
}

/** Returns the first of each sort of trouble, the worst first. A failed or lost message that no line names is a `row`. */
function problems(run, lines, rows) {
  const sortOf = ({ level, node, event, fields }) => {
    const source = event === "printed" ? fields.text : [node, fields.signal ?? fields.because];
    return JSON.stringify([event, level === "error" && source, fields.error ?? fields.reason ?? fields.fault]);
  };
  const troubles = lines.filter(line => rank(line.level) && !(line.event === "printed" && !line.fields.text)),
    logged = new Set(troubles.filter(line => OF_A_MESSAGE.includes(line.event)).map(line => numberOf(line.message))),
    unlogged = rows.filter(row => !logged.has(run.id[row]));
  const ofLines = Array.from(Map.groupBy(troubles, sortOf).values(), same => ({
    ...same[0],
    times: same.length,
    otherNodes: new Set(same.map(line => line.node)).size - 1,
    weight: rank(same[0].level) + (same[0].event === "process_crashed" ? 0.5 : 0),
  }));
  const ofRows = Array.from(Map.groupBy(unlogged, row => `${run.kind[row]} ${run.outcomeOf(row)}`).values(), same => ({
    row: same[0],
    times: same.length,
    weight: run.flags[same[0]] & FAILED ? 1.5 : 0.5,
  }));
  return [...ofLines, ...ofRows].sort((one, other) => other.weight - one.weight);
}

export const linesBefore = (at, lines) => bisect(lines.length, index => lines[index].at, at);

export function toneOf(run, row) {
  if (run.flags[row] & (FAILED | LOST)) return "error";
  return run.flags[row] & REFUSED ? "warning" : run.outcomeOf(row) === "unknown" ? "unknown" : "";
}
