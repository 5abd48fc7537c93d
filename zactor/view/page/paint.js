// Paints the timeline. A frame's work depends on the size of the canvas, and not on the number of messages.

import { linesBefore, toneOf } from "./filter.js";
import { divided } from "./periodic.js";
import { FAILED, LOST, REFUSED, TIMER } from "./run.js";
import { brief, clamp, counted, number, safe } from "./text.js";
import { moment, page, span, view, wholeSpan } from "./view.js";

export const AXIS = 24;
const CELL_MIN = 42; // pixels that a count needs
const SINGLES_MAX = 10; // messages that can be told apart in the width of a cell
const LOOK_BACK = 300; // messages from before the view whose lines may reach into it
const LABELS_MAX = 60;
const UNLABELLED = 9; // the priority of an arrow that gets no label
const FONT = "11px system-ui, sans-serif";
const TONES = { lead: "good", role: "soft", down: "soft", cut: "bad", slow: "warn", fault: "warn", unknown: "soft" };
const BANDS = { lead: 0.13, down: 0.2, cut: 0.1, slow: 0.06 };
const STEPS = [...Array(10).keys()]
  .flatMap(power => [1, 2, 5].map(each => each * 10 ** power))
  .concat([10, 30, 60, 120, 300, 600, 1800, 3600, 10800, 21600, 86400].map(seconds => seconds * 1e9));

const widths = new Map();

export const colours = {};

export function readColours() {
  const style = getComputedStyle(document.documentElement);
  for (const name of ["panel", "raised", "edge", "ink", "soft", "accent", "good", "warn", "bad", "types"]) {
    colours[name] = style.getPropertyValue(`--${name}`).trim();
  }
  colours.types = colours.types.split(" ");
}

export const colourOf = row => colours.types[page.run.hues[page.run.kind[row]] % colours.types.length];

/** What the user has searched for is never faded. */
export const fadeable = () => (view.q || view.type ? null : divided(page.run, page.shown));
const fading = () => (view.fade === "off" ? null : fadeable());
export const unfaded = () => fading()?.other ?? page.shown;

const within = (rows, from, to) => rows.subarray(page.shown.before(from, rows), page.shown.before(to, rows));

class Canvas {
  constructor(canvas, width, height, [from, to]) {
    const size = [width, height].map(each => Math.round(each * devicePixelRatio));
    if (canvas.width !== size[0] || canvas.height !== size[1]) [canvas.width, canvas.height] = size;
    Object.assign(this, { width, height, from, to, scale: width / (to - from), pen: canvas.getContext("2d") });
    this.pen.setTransform(devicePixelRatio, 0, 0, devicePixelRatio, 0, 0);
    this.pen.font = FONT;
    this.pen.textBaseline = "middle";
    this.pen.clearRect(0, 0, width, height);
  }

  x(at) {
    return clamp((at - this.from) * this.scale, -3e4, 3e4);
  }

  ink(colour, alpha = 1) {
    if (colour !== this.colour) this.colour = this.pen.fillStyle = this.pen.strokeStyle = colour;
    this.pen.globalAlpha = alpha;
    return this.pen;
  }

  path(...points) {
    this.pen.beginPath();
    for (let index = 0; index < points.length; index += 2) this.pen.lineTo(points[index], points[index + 1]);
    return this.pen;
  }
}

/** One frame. `hits` are the things that it shows, each with a line or a box, a text, and what a click means. */
export class Picture extends Canvas {
  hits = [];
  #labels = [];

  constructor(canvas, { width, height, lane, scroll }) {
    super(canvas, width, height, span());
    Object.assign(this, { lane, scroll });
    const lanes = [...page.run.nodes.keys()].filter(each => this.y(each) > 0 && this.y(each) < height + lane);
    for (const each of lanes)
      if (each % 2 === 0) this.ink(colours.raised).fillRect(0, this.y(each) - lane / 2, width, lane);
    const ticks = this.#ticks();
    for (const [x] of ticks) this.ink(colours.edge, 0.6).fillRect(x, 0, 1, height);
    for (const each of lanes) this.#spans(each);
    if (fading()) this.#faded(lanes, fading().periodic);
    const taken = this.#messages(lanes);
    for (const each of lanes) this.#marks(each);
    this.#writeLabels(taken);
    this.ink(colours.panel).fillRect(0, 0, width, AXIS);
    for (const [x, text] of ticks) this.ink(colours.soft).fillText(text, x + 4, 13);
    for (const [x] of ticks) this.ink(colours.edge).fillRect(x, 7, 1, AXIS - 7);
    if (view.at !== "" || page.run.wrong)
      this.ink(colours.ink, 0.45).fillRect(Math.round(this.x(moment())), AXIS - 4, 1, height);
  }

  y(lane) {
    return AXIS + (lane + 0.5) * this.lane - this.scroll;
  }

  #ticks() {
    const least = (this.to - this.from < 1e7 ? 125 : 95) / this.scale,
      ticks = [];
    const step = STEPS.find(each => each >= least) ?? Math.ceil(least / STEPS.at(-1)) * STEPS.at(-1);
    const digits = Math.max(0, 9 - Math.floor(Math.log10(step)));
    const shift = page.run.seed === null ? ((page.run.origin % 86400) * 1e9) % step : 0;
    for (let index = Math.ceil((this.from + shift) / step); index * step - shift < this.to; index++) {
      ticks.push([Math.round(this.x(index * step - shift)), page.run.clock(index * step - shift, digits)]);
    }
    return ticks;
  }

  #spans(lane) {
    const top = this.y(lane) - this.lane / 2,
      reached = {};
    this.ink(colours.edge).fillRect(0, Math.round(this.y(lane)), this.width, 1);
    for (const each of page.run.nodes[lane].spans) {
      if (each.at > this.to) break;
      const left = Math.max(0, this.x(each.at)),
        right = Math.max(left + 2, Math.min(this.width, this.x(each.until)));
      if (each.until < this.from || (right - left < 3 && left < reached[each.sort])) continue;
      reached[each.sort] = left + 2;
      const colour = colours[TONES[each.sort]],
        length = right - left,
        leads = each.sort === "lead";
      // Faults often overlap, so most are a strip: their bands would add up to mud.
      if (BANDS[each.sort]) this.ink(colour, BANDS[each.sort]).fillRect(left, top + 1, length, this.lane - 2);
      if (each.sort === "role") this.ink(colour, 0.6).fillRect(this.x(each.at), top + 3, 1, 8);
      else if (each.sort !== "down")
        this.ink(colour, leads ? 1 : 0.5).fillRect(left, top + (leads ? 1 : 3), length, length > 2 ? 2 : 8);
      this.hits.push({
        box: [left - 2, top, right + 2, top + this.lane],
        text: each.text,
        rank: 8 + length / this.width,
      });
      const priority = (leads ? 1 : each.sort === "role" ? 5 : 3) - length / this.width / 4;
      const isLast = leads && each.until >= moment(); // it has its name, however short it is
      if (isLast || 6.2 * each.label.length < length)
        this.#label(each.label, left + 5, top + (this.lane < 36 ? 4 : 8), colour, priority);
    }
  }

  /** Paints periodic messages as faint arrows, or as ticks on their lanes, where a gap shows that they stopped. */
  #faded(lanes, { rows, inLane }) {
    const inView = within(rows, this.from, this.to);
    if (inView.length < this.width / 12) {
      for (const bundle of this.#bundles(inView)) this.#arrow(bundle, 0.2, 1, UNLABELLED);
      return;
    }
    const pen = this.ink(colours.soft, 0.25);
    for (const lane of lanes) {
      const own = within(inLane[lane], this.from, this.to),
        y = Math.round(this.y(lane));
      for (let index = 0; index < own.length;) {
        const at = page.run.sent[own[index]];
        pen.fillRect(Math.round(this.x(at)), y - 2, 1, 5);
        index = Math.max(index + 1, page.shown.before(at + 4 / this.scale, own));
      }
      const text = `${counted(own.length, "periodic message")} to ${page.run.nodes[lane].name}`;
      if (own.length) this.hits.push({ box: [0, y - 3, this.width, y + 3], text, count: own.length, rank: 7.5 });
    }
  }

  /** Paints messages one by one, or as cells with counts where they are too dense. Returns the boxes of the counts. */
  #messages(lanes) {
    const { shown, run } = page,
      all = unfaded().rows,
      size = 2 ** (Math.ceil(2 * Math.log2(CELL_MIN / this.scale)) / 2);
    const isSparse = within(all, this.from, this.to).length < this.width / 6,
      singles = [],
      cells = [];
    for (let index = Math.floor(this.from / size); index * size < this.to; index++) {
      const from = Math.max(this.from, index * size),
        to = Math.min(this.to, (index + 1) * size);
      const rows = within(all, from, to);
      if (isSparse || rows.length <= SINGLES_MAX) singles.push(...rows);
      else cells.push(...this.#cells(lanes, rows, from, to));
    }
    const start = shown.before(this.from, all),
      reaches = row => run.sent[row] + (run.settled[row] || run.handled[row]) > this.from;
    const earlier = cells.length ? [] : all.subarray(Math.max(0, start - LOOK_BACK), start).filter(reaches);
    for (const rows of this.#bundles(earlier)) this.#arrow(rows, 0.25, 1, 6, false);
    for (const rows of this.#bundles(singles)) this.#arrow(rows, page.row < 0 ? 0.9 : 0.4, 1, 4);
    const most = Math.max(SINGLES_MAX, ...cells.map(cell => cell.count));
    for (const cell of cells) this.#cell(cell, most);
    for (let index = shown.before(this.from, shown.troubled); run.sent[shown.troubled[index]] < this.to;) {
      const row = shown.troubled[index];
      if (cells.length) this.#arrow([row], run.flags[row] & FAILED ? 1 : 0.5, 1, 0, false);
      index = Math.max(index + 1, shown.before(run.sent[row] + 14 / this.scale, shown.troubled));
    }
    for (const row of page.family) this.#arrow([row], 1, row === page.row ? 3 : 1.8, row === page.row ? 0.5 : 2, false);
    return cells.map(({ box: [left, top, right, bottom] }) => [left + 6, top + 4, right - 6, bottom - 4]);
  }

  #cells(lanes, rows, from, to) {
    const { run } = page,
      left = this.x(from),
      right = this.x(to),
      half = this.lane > 50 ? 11 : 7;
    for (let step = 0.5; step < 8; step++) {
      // some of them, to show who sends
      const row = rows[Math.floor((rows.length * step) / 8)],
        [x, y1, , y2] = this.#line(row);
      this.ink(colourOf(row), 0.25).fillRect(Math.round(x), y1, 1, y2 - y1);
    }
    return lanes.flatMap(lane => {
      const own = within(unfaded().inLane[lane], from, to);
      const box = [left + 1, this.y(lane) - half, right - 1, this.y(lane) + half];
      const text = `${counted(own.length, "message")} to ${run.nodes[lane].name}`;
      return own.length ? [{ box, text, rows: own, count: own.length, rank: 3 }] : [];
    });
  }

  #cell(cell, most) {
    const [left, top, right, bottom] = cell.box,
      text = brief(cell.count);
    this.ink(colours.panel, 0.85).fillRect(left, top, right - left, bottom - top);
    this.ink(colours.accent, 0.07 + (0.4 * cell.count) / most).fillRect(left, top, right - left, bottom - top);
    this.pen.textAlign = "center";
    if (right - left > 7 * text.length)
      this.ink(colours.ink).fillText(text, (left + right) / 2, (top + bottom) / 2 + 1);
    this.pen.textAlign = "start";
    this.hits.push(cell);
  }

  #line(row) {
    const { run } = page,
      y1 = this.y(run.lanes[run.sender[row]]),
      y2 = this.y(run.lanes[run.target[row]]);
    const isShort = run.flags[row] & LOST && isNaN(run.came[row]);
    return [
      this.x(run.sent[row]),
      y1,
      this.x(run.sent[row] + (run.came[row] || 0)),
      y2 - (isShort ? Math.sign(y2 - y1) * 12 : 0),
    ];
  }

  /** Groups messages whose lines would lie on each other. */
  #bundles(rows) {
    const bundles = new Map();
    for (const row of rows) {
      const [x1, y1, x2, y2] = this.#line(row),
        key = [x1 >> 2, y1, x2 >> 2, y2, page.run.flags[row] & (FAILED | LOST | REFUSED)].join();
      bundles.get(key)?.push(row) ?? bundles.set(key, [row]);
    }
    return bundles.values();
  }

  #arrow(rows, alpha, weight, priority, isCounted = true) {
    const { run } = page,
      [row] = rows,
      line = this.#line(row),
      [x1, y1, x2, y2] = line;
    const hasCross = run.flags[row] & (FAILED | LOST | REFUSED),
      colour = { error: colours.bad, warning: colours.warn, unknown: colours.soft }[toneOf(run, row)] ?? colourOf(row);
    const after = column => this.x(run.sent[row] + column[row]),
      handled = after(run.handled) || x2;
    const pen = this.ink(colour, alpha * 0.35);
    pen.fillRect(x2, y2 - 2, handled - x2, 5);
    if (run.answered[row] >= 0 && y1 !== y2 && priority)
      this.#answer(after(run.answered), y2, after(run.settled), y1, alpha);
    this.ink(colour, alpha).lineWidth = weight;
    if (y1 === y2) {
      this.path().arc(x1, y1 + 0.5, 3, 0, 7);
      pen[run.flags[row] & TIMER ? "stroke" : "fill"]();
    } else if (priority) {
      const size = (4.5 + weight * 1.6) / Math.hypot(x2 - x1, y2 - y1),
        dx = (x2 - x1) * size,
        dy = (y2 - y1) * size;
      this.path(x1, y1, x2 - dx, y2 - dy).stroke();
      this.path(x2, y2, x2 - dx - dy / 2, y2 - dy + dx / 2, x2 - dx + dy / 2, y2 - dy - dx / 2).fill();
    }
    pen.lineWidth = 2;
    const crossY = priority ? y2 : this.y(run.lanes[run.target[row]]) - Math.min(18, this.lane / 2 - 3); // above a count
    for (const side of hasCross ? [-4, 4] : []) this.path(handled - 4, crossY + side, handled + 4, crossY - side).stroke();
    const isAlike = rows.every(each => run.typeOf(each) === run.typeOf(row));
    const name = (isAlike ? run.typeOf(row) : "mixed") + (rows.length > 1 ? ` ×${number(rows.length)}` : "");
    const text = `${name}: ${run.senderOf(row)} → ${run.targetOf(row)}`,
      count = isCounted ? rows.length : 0;
    if (priority) this.hits.push({ line, text, rows, count, rank: isCounted ? 0.1 : 0 });
    if (hasCross)
      this.hits.push({
        line: [handled, crossY, handled, crossY],
        text: `${text} ${run.endingOf(row)}`,
        rows,
        rank: -1,
      });
    const y = y2 + (y1 > y2 ? 1 : -1) * Math.min(14, this.lane / 3);
    if (priority && priority < UNLABELLED) this.#label(name, x2 + 7, y, colour, priority - (rows.length > 1) / 2);
  }

  #answer(x1, y1, x2, y2, alpha) {
    const pen = this.ink(this.colour, alpha * 0.7);
    pen.lineWidth = 1;
    pen.setLineDash([3, 3]);
    this.path(x1, y1, x2 || x1, y2).stroke();
    pen.setLineDash([]);
  }

  #marks(lane) {
    const y = this.y(lane) + Math.min(this.lane / 2 - 4, 18);
    page.shown.marks[lane].forEach((lines, rank) => {
      const pen = this.ink([colours.soft, colours.warn, colours.bad][rank], rank ? 1 : 0.55);
      for (let index = linesBefore(this.from, lines), next; lines[index]?.at < this.to; index = next) {
        const logged = lines[index],
          x = this.x(logged.at);
        next = Math.max(index + 1, linesBefore(logged.at + 10 / this.scale, lines));
        if (rank) this.path(x, y - 4, x + 4, y + 3, x - 4, y + 3).fill();
        else pen.fillRect(Math.round(x), y - 1, 1, 4);
        const more = next - index > 1 ? `, and ${counted(next - index - 1, "more line")}` : "";
        this.hits.push({ line: [x, y, x, y], text: logged.event + more, logged, rank: 2 - rank });
      }
    });
  }

  #label(text, x, y, colour, priority) {
    if (x >= 0 && x < this.width && y > AXIS) this.#labels.push({ text: safe(text), x, y, colour, priority });
  }

  /** Writes labels where there is room, the most important first. */
  #writeLabels(taken) {
    const labels = this.#labels.sort((one, other) => one.priority - other.priority).slice(0, LABELS_MAX);
    const counts = taken.length;
    for (const { text, x, y, colour, priority } of labels) {
      if (!widths.has(text)) widths.set(text, this.pen.measureText(text).width);
      const width = widths.get(text),
        left = Math.min(x, this.width - width - 3);
      const gap = box => (box[4] === text ? 120 : 4); // the same word is not repeated at once
      const covers = box =>
        box[0] < left + width + gap(box) && box[2] > left - gap(box) && box[1] < y + 6 && box[3] > y - 6;
      if (taken.some((box, index) => (priority > 1 || index >= counts) && covers(box))) continue;
      taken.push([left, y - 6, left + width, y + 6, text]);
      this.ink(colours.panel, 0.8).fillRect(left - 2, y - 6, width + 4, 12);
      this.ink(colour).fillText(text, left, y + 0.5);
    }
  }
}

/** Paints the whole run as bars of messages, with its errors, and a frame around what the timeline shows. */
export function paintOverview(element, width, height) {
  const canvas = new Canvas(element, width, height, wholeSpan()),
    { shown } = page;
  const edges = Array.from(
    { length: Math.ceil(width / 4) + 1 },
    (_, index) => canvas.from + (4 * index) / canvas.scale,
  );
  const counts = before => edges.map(before).map((count, index, all) => (all[index + 1] ?? count) - count);
  const bars = counts(at => shown.before(at, unfaded().rows)),
    most = Math.max(...bars),
    pen = canvas.ink(colours.accent, 0.5);
  bars.forEach(
    (count, index) => count && pen.fillRect(4 * index, height, 3, -2 - (height - 10) * Math.sqrt(count / most)),
  );
  canvas.ink(colours.bad);
  counts(at => shown.before(at, shown.troubled)).forEach((count, index) => count && pen.fillRect(4 * index, 2, 3, 4));
  if (view.to === "") return;
  const [left, right] = span().map(at => canvas.x(at));
  canvas.ink(colours.accent, 0.15).fillRect(left, 0, right - left, height);
  canvas.ink(colours.accent).strokeRect(left - 1, 0.5, right - left + 2, height - 1);
}
