// The timeline follows mouse, fingers and keys.

import { AXIS, Picture, fadeable, paintOverview, unfaded } from "./paint.js";
import { $, clamp, counted, duration, fill, h, isShortcut, own, speak } from "./text.js";
import {
  NO_CHOICE,
  around,
  change,
  chooseLine,
  chooseMessage,
  chooseNode,
  move,
  page,
  span,
  view,
  wholeSpan,
  zoom,
} from "./view.js";

const canvas = $("timeline"),
  size = { width: 0, height: 0, lane: 0, scroll: 0, whole: 0 };
const pointers = new Map();
let isDue = false,
  travelled = 0,
  revealed = -1;

export function showTimeline() {
  const { run, row } = page,
    { nodes } = run;
  $("fading").hidden = !fadeable();
  $("fade").checked = view.fade !== "off";
  $("lanes").style.setProperty("--count", nodes.length);
  Object.assign(size, { width: canvas.clientWidth, height: canvas.clientHeight, whole: $("overview").clientWidth });
  size.lane = clamp(Math.floor((size.height - AXIS) / nodes.length), 28, 120);
  $("lanes").style.setProperty("--lane", `${size.lane}px`);
  fill(
    $("names"),
    nodes.map(node => h("div.one", { title: node.name, onclick: () => chooseNode(node) }, own(node.name))),
  );
  if (row >= 0 && row !== revealed) {
    const top = run.lanes[run.target[row]] * size.lane;
    $("lanes").scrollTop = clamp(size.scroll, top + size.lane + AXIS - size.height, top);
  }
  revealed = row;
  size.scroll = $("lanes").scrollTop;
  paint();
}

export function repaint() {
  if (!isDue) requestAnimationFrame(paint);
  isDue = true;
}

function paint() {
  isDue = false;
  if (!size.width) return;
  canvas.picture = new Picture(canvas, size);
  paintOverview($("overview"), size.whole, 33);
  fill($("window"), summary());
}

const summary = ([from, to] = span()) =>
  `${counted(page.shown.between(from, to).length, "message")} in ${duration(to - from)}`;
const timeAt = x => span()[0] + (x / size.width) * (span()[1] - span()[0]);
const pan = pixels => move(timeAt(pixels), timeAt(pixels + size.width));

function distance({ line, box }, x, y) {
  if (box) return x >= box[0] && x <= box[2] && y >= box[1] && y <= box[3] ? 0 : Infinity;
  const [x1, y1, x2, y2] = line,
    dx = x2 - x1,
    dy = y2 - y1;
  const share = clamp(((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy) || 0, 0, 1);
  return Math.hypot(x - x1 - share * dx, y - y1 - share * dy);
}

function hitBy({ offsetX, offsetY, pointerType }) {
  const measure = hit => distance(hit, offsetX, offsetY) / (pointerType === "touch" ? 2.5 : 1);
  const near = offsetY < AXIS ? [] : canvas.picture.hits.filter(hit => measure(hit) < 7);
  return near.sort((one, other) => measure(one) + one.rank - measure(other) - other.rank)[0];
}

function touch(event) {
  const { rows, logged } = hitBy(event) ?? {},
    { sent } = page.run;
  if (logged) chooseLine(logged);
  else if (rows?.length === 1) chooseMessage(rows[0]);
  else if (rows) change({ ...NO_CHOICE, ...around(sent[rows[0]], sent[rows.at(-1)]), tab: "messages" });
  else change({ ...NO_CHOICE, at: Math.round(timeAt(event.offsetX)), tab: view.tab === "details" ? "" : view.tab });
}

function hover(event) {
  const hit = hitBy(event),
    tip = $("tip");
  canvas.style.cursor = hit?.rows || hit?.logged ? "pointer" : "";
  tip.hidden = !hit;
  fill(tip, hit?.text.slice(0, 300));
  tip.style.left = `${Math.min(event.clientX + 14, innerWidth - tip.offsetWidth - 4)}px`;
  tip.style.top = `${event.clientY - tip.offsetHeight - 8}px`;
}

function drag(event) {
  const before = pointers.get(event.pointerId),
    other = [...pointers.values()].find(each => each !== before);
  const { offsetX: x, clientY: y } = event;
  pointers.set(event.pointerId, { x, y });
  travelled += Math.hypot(x - before.x, y - before.y);
  if (travelled < 5) return;
  if (other) zoom(Math.max(20, Math.abs(before.x - other.x)) / Math.max(20, Math.abs(x - other.x)), timeAt(other.x));
  else pan(before.x - x);
  if (event.pointerType === "mouse" && y !== before.y) $("lanes").scrollTop += before.y - y;
}

function step(by) {
  const { shown, row, run } = page,
    [from, to] = span(),
    { rows } = row < 0 || unfaded().rows.includes(row) ? unfaded() : shown,
    index = rows.indexOf(row);
  const next = rows[index >= 0 ? index + by : by > 0 ? shown.before(from, rows) : shown.before(to, rows) - 1];
  chooseMessage(next, run.sent[next] >= from && run.sent[next] <= to);
}

const showAll = () => change({ from: "", to: "", at: page.row < 0 ? "" : view.at });
const switchFading = () => change({ fade: view.fade === "off" ? "" : "off" }, false);

const MOVES = {
  ArrowLeft: () => pan(-size.width / 5),
  ArrowRight: () => pan(size.width / 5),
  "+": () => zoom(0.5),
  "=": () => zoom(0.5),
  "-": () => zoom(2),
  0: showAll,
};
const CHOICES = {
  ArrowDown: () => step(1),
  ArrowUp: () => step(-1),
  Enter: () => $("sheet").focus(),
  p: switchFading,
  c: () => chooseMessage(page.run.cause[page.row]),
  e: () => page.row >= 0 && chooseMessage(page.run.effectsOf(page.row)[0]),
};

export function attendTimeline() {
  canvas.onpointerdown = event => {
    if (event.button) return;
    canvas.setPointerCapture(event.pointerId);
    travelled = pointers.size ? Infinity : 0;
    pointers.set(event.pointerId, { x: event.offsetX, y: event.clientY });
    $("tip").hidden = true;
  };
  canvas.onpointermove = event => (pointers.has(event.pointerId) ? drag(event) : hover(event));
  canvas.onpointerup = canvas.onpointercancel = event => pointers.delete(event.pointerId);
  canvas.onclick = event => travelled < 5 && touch(event);
  canvas.onpointerleave = () => ($("tip").hidden = true);
  canvas.addEventListener(
    "wheel",
    event => {
      event.preventDefault();
      $("tip").hidden = true;
      const pace = (event.deltaMode ? 30 : 1) * (event.ctrlKey ? 3 : 1);
      if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) pan((event.deltaX || event.deltaY) * pace);
      else zoom(Math.exp(clamp(event.deltaY * pace, -300, 300) / 250), timeAt(event.offsetX));
    },
    { passive: false },
  );
  $("stage").onkeydown = event => {
    const act = MOVES[event.key] ?? CHOICES[event.key];
    if (!act || isShortcut(event)) return;
    event.preventDefault();
    act();
    if (event.key in MOVES) speak(`${summary()}, from ${page.run.clock(span()[0])}`);
  };
  $("overview").onpointerdown = $("overview").onpointermove = event => {
    if (event.buttons !== 1) return;
    event.target.setPointerCapture(event.pointerId);
    const [first, last] = wholeSpan(),
      at = first + (event.offsetX / size.whole) * (last - first);
    const half = Math.min(span()[1] - span()[0], (last - first) / 4) / 2;
    move(at - half, at + half);
  };
  $("lanes").onscroll = () => {
    size.scroll = $("lanes").scrollTop;
    repaint();
  };
  [$("in").onclick, $("out").onclick, $("all").onclick] = [MOVES["+"], MOVES["-"], showAll];
  $("fade").onchange = switchFading;
  new ResizeObserver(showTimeline).observe($("stage"));
}
