// The run that the page shows, read from the parts of `parts.py`. A message is its row in the columns.

export const ASK = 1,
  TIMER = 2,
  FAR = 4,
  LOST = 8,
  FAILED = 16,
  REFUSED = 64;
export const NO_CAUSE = -1;

// `came`, `handled`, `answered` and `settled` count from `sent`, and are NaN where they are not known.
const COLUMNS = {
  sent: Float64Array,
  id: BigUint64Array,
  came: Float32Array,
  handled: Float32Array,
  answered: Float32Array,
  settled: Float32Array,
  cause: Int32Array,
  sender: Uint32Array,
  target: Uint32Array,
  kind: Uint32Array,
  ending: Uint32Array,
  flags: Uint8Array,
};
const ID = /^\d{1,4}\.\d{1,4}\.\d{1,13}$/;
const PARTS_KEPT = 200;
const ENDS = ["process_restarting", "went_down"];

export class Outdated extends Error {}
export class Ended extends Error {}

export async function ask(path) {
  const answer = await fetch(path).catch(() => {
    throw new Ended("zactor view has ended. Start it again, and open the new address.");
  });
  if (answer.status === 204) throw new Outdated();
  if (!answer.ok) throw new Error(await answer.text());
  return answer;
}

async function part(reading, name) {
  if (reading) return ask(`${reading}/${name}`);
  const text = document.getElementById(`part-${name}`).textContent;
  const bytes = Uint8Array.fromBase64?.(text) ?? Uint8Array.from(atob(text), sign => sign.charCodeAt());
  return new Response(new Response(bytes).body.pipeThrough(new DecompressionStream("gzip")));
}

const jsonPart = async (reading, name) => (await part(reading, name)).json();

export async function readRun() {
  const reading = document.getElementById("part-run") ? "" : await (await ask("reading")).json();
  const columns = part(reading, "columns").then(answer => answer.arrayBuffer());
  return new Run(reading, ...(await Promise.all([jsonPart(reading, "run"), columns])));
}

class Run {
  #parts = new Map();
  #changes = new Map();
  #requests;
  listingMs = 0;

  constructor(reading, about, buffer) {
    Object.assign(this, about, { reading, lanes: Int32Array.from(about.lanes) });
    let offset = 0;
    for (const [name, Column] of Object.entries(COLUMNS)) {
      this[name] = new Column(buffer, offset, this.count);
      offset += this[name].byteLength;
    }
    this.shortNames = this.names.map(name => name.split("#")[0].split(".").pop());
    const used = new Uint8Array(this.names.length),
      { kind } = this;
    for (let row = 0; row < kind.length; row++) used[kind[row]] = 1;
    this.types = [...new Set(this.shortNames.filter((_, index) => used[index]))].sort();
    this.hues = this.shortNames.map(name => this.types.indexOf(name));
    for (const node of this.nodes) Object.assign(node, { spans: [], errors: [] });
    for (const span of this.spans) {
      span.label = ["lead", "role"].includes(span.sort)
        ? span.text
        : span.text.match(/^\S*( off| by \S+| nothing)?/)[0];
      this.nodes[span.lane].spans.push(span);
    }
    if (this.seed !== null) this.#addToSimulatedLog();
    const seen = new Map();
    for (const line of this.lines) {
      // A link names a line by its content, since each reading of a run estimates the times anew.
      const key = `${line.node}@${hashOf(JSON.stringify([line.event, line.message, line.fields]))}`;
      seen.set(key, (seen.get(key) ?? 0) + 1);
      line.key = `${key}.${seen.get(key)}`;
      if (line.level === "error" || ENDS.includes(line.event)) this.nodes[line.lane]?.errors.push(line);
    }
  }

  /** Adds what only the simulator knows: when a node went down, and which message gave a bad answer. */
  #addToSimulatedLog() {
    for (const line of this.lines.filter(each => each.event === "bad_answer")) {
      [line.message, line.of] = line.at === this.wrong ? this.blamed : ["", ""];
    }
    for (const { at, lane } of this.spans.filter(span => span.text === "down")) {
      const node = this.nodes[lane].name;
      this.lines.push({ at, lane, node, level: "warning", event: "went_down", message: "", fields: {} });
    }
    this.lines.sort((one, other) => one.at - other.at);
  }

  typeOf(row) {
    return this.shortNames[this.kind[row]];
  }
  senderOf(row) {
    return this.flags[row] & TIMER ? "timer" : this.names[this.sender[row]] || "nobody";
  }
  targetOf(row) {
    return this.names[this.target[row]];
  }

  idOf(row) {
    const id = this.id[row];
    return `${id >> 54n}.${(id >> 42n) & 4095n}.${BigInt.asUintN(42, id)}`;
  }

  /** Returns the rows of an id: a published message has one for each subscriber. */
  rowsOf(text) {
    return ID.test(text) ? places(this.id, numberOf(text)) : [];
  }

  find(text, target) {
    const rows = this.rowsOf(text);
    return rows.find(row => this.targetOf(row) === target) ?? rows[0] ?? -1;
  }

  effectsOf(row) {
    return places(this.cause, row);
  }

  causesOf(row, most) {
    const found = [];
    while (found.length < most && (row = this.cause[row]) >= 0) found.unshift(row);
    return found;
  }

  endingOf(row) {
    return this.endings[this.ending[row]].text;
  }
  outcomeOf(row) {
    return this.endings[this.ending[row]].outcome;
  }

  sourceOf(row) {
    const target = this.targetOf(row),
      lane = this.nodes[this.lanes[this.target[row]]],
      owner = [lane.name, lane.group].includes(target.split(":")[0]) ? lane.name : "";
    const find = wire => this.handlers.find(each => each[0] === owner && each[1] === wire);
    return this.sources[(find(this.names[this.kind[row]].split("#")[0]) ?? find("zactor.Opaque"))?.[2]];
  }

  /** Returns the fields and answers of the messages in the chunk that has a row. */
  chunkOf(row) {
    return this.#keptPart(`contents/${Math.floor(row / this.chunk)}`);
  }

  #keptPart(name) {
    if (!this.#parts.has(name)) {
      if (this.#parts.size >= PARTS_KEPT) this.#parts.delete(this.#parts.keys().next().value);
      this.#parts.set(name, jsonPart(this.reading, name));
    }
    return this.#parts.get(name);
  }

  async contentOf(row) {
    return (await this.chunkOf(row))[row % this.chunk];
  }

  requests() {
    const began = performance.now();
    return (this.#requests ??= jsonPart(this.reading, "requests").finally(() => {
      this.listingMs = performance.now() - began;
    }));
  }

  /** Returns the waterfall of a message, or only a `problem`: see `requests.py`. */
  async waterfallOf(id) {
    if (!ID.test(id)) return { problem: `${id} is not the id of a message, such as 4.1.17.` };
    if (!this.reading && !document.getElementById(`part-request/${id}`)) {
      const limit = `A saved page has waterfalls for at most ${(await this.requests()).savedMax} requests`;
      return { problem: `${limit}: the failed and the slowest, unless they are huge. This command shows this one:` };
    }
    return this.#keptPart(`request/${id}`);
  }

  /** Returns what a message has changed in its receiver, which the server replays: see `replays.py`. */
  async changesOf(row) {
    const query = new URLSearchParams({ node: this.targetOf(row), id: this.idOf(row) });
    if (!this.#changes.has(row))
      this.#changes.set(
        row,
        ask(`changes?${query}`).then(
          answer => answer.json(),
          problem => ({ inputs: [], notes: [problem.message], isEnded: true }),
        ),
      );
    const found = await this.#changes.get(row);
    if (found.isEnded) this.#changes.delete(row);
    return found;
  }

  /** Returns the time of day, or the seconds of a simulation, with so many digits after the second. */
  clock(at, digits = 6) {
    if (this.seed !== null) return `${(at / 1e9).toFixed(digits)} s`;
    const second = Math.floor(at / 1e9),
      fraction = `${Math.floor(at - second * 1e9)}`.padStart(9, 0);
    const day = new Date((this.origin + second) * 1000).toTimeString().slice(0, 8);
    return digits ? `${day}.${fraction.slice(0, digits)}` : day;
  }
}

/** Returns an id as the column has it, or 0 for a text that is no id. */
export function numberOf(text) {
  if (!ID.test(text)) return 0n;
  const [process, life, sequence] = text.split(".").map(BigInt);
  return (process << 54n) | (life << 42n) | sequence;
}

function hashOf(text) {
  let hash = 0;
  for (let index = 0; index < text.length; index++) hash = Math.imul(hash, 31) + text.charCodeAt(index);
  return (hash >>> 0).toString(36);
}

function places(column, value) {
  const found = [];
  for (let row = -1; (row = column.indexOf(value, row + 1)) >= 0;) found.push(row);
  return found;
}
