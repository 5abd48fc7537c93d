// The map has a card for each node. Cards stand by host, or else in layers along their links; replicas stay together.

import { states, traffic } from "./states.js";
import { $, brief, clamp, duration, fill, h, number, own } from "./text.js";
import { chooseNode, isFollowing, moment, page, view } from "./view.js";

const LINKS_MAX = 200,
  LABELS_MAX = 14;

let last = "",
  tallest = {};

export function showMap() {
  const { run } = page,
    isOff = view.map === "off",
    when = page.now && isFollowing() ? "now" : `at ${run.clock(moment())}`;
  $("map").hidden = isOff;
  fill($("fold"), isOff ? "Show" : "Hide");
  fill($("moment"), !isOff && `${when} · rates over ${duration(traffic().length)}`);
  if (isOff) return;
  const all = states(),
    cards = all.map(card),
    width = $("map").clientWidth;
  const key = [width, traffic().key, ...cards.map(each => each.outerHTML)].join();
  if (key === last) return;
  last = key;
  const lanes = [...run.nodes.keys()],
    hasHosts = run.nodes.some(node => node.host),
    depths = layers(run.nodes);
  const parts = grouped(
    lanes.sort((one, other) => depths[one] - depths[other]),
    lane => (hasHosts ? !run.nodes[lane].host : depths[lane]),
  );
  const widest = Math.max(...parts.map(part => part.length));
  const isAcross = !hasHosts && widest <= 3 && parts.length * 250 < width + 50 && !run.nodes.some(hasPeers);
  $("nodes").className = isAcross ? "across" : "";
  fill(
    $("nodes"),
    parts.map(part => {
      const groups = some => grouped(some, lane => run.nodes[lane].group).map(each => group(each, cards));
      const boxes = grouped(part, lane => run.nodes[lane].host).flatMap(some => {
        const { host } = run.nodes[some[0]];
        return host
          ? h("div.host", {}, h("span.soft", {}, "host ", own(host)), h("div.group", {}, groups(some)))
          : groups(some);
      });
      const size = isAcross ? 160 : clamp((width - 20 - 36 * boxes.length) / part.length - 8, 104, 176);
      return h("div.layer", { style: `--card:${Math.floor(size)}px` }, boxes);
    }),
  );
  // It keeps its height when a card gets shorter, so that the timeline does not jump under the pointer.
  tallest = { width, height: Math.max($("nodes").offsetHeight, tallest.width === width ? tallest.height : 0) };
  $("ground").style.minHeight = `${tallest.height + 18}px`;
  drawLinks(all, cards);
}

function grouped(lanes, keyOf) {
  const found = new Map();
  for (const lane of lanes) found.get(keyOf(lane))?.push(lane) ?? found.set(keyOf(lane), [lane]);
  return [...found.values()];
}

const hasPeers = node => node.links.some(name => name.startsWith(`${node.group}/`));

/** Returns the layer of each node: the number of links from one that nobody links to. Programs come before all. */
function layers(nodes) {
  const groupOf = new Map(nodes.map(node => [node.name, node.group])),
    next = new Map(nodes.map(node => [node.group, new Set()]));
  for (const node of nodes) {
    for (const name of node.links)
      if ((groupOf.get(name) ?? node.group) !== node.group) next.get(node.group).add(groupOf.get(name));
  }
  const linked = new Set([...next.values()].flatMap(targets => [...targets])),
    depths = new Map();
  for (const start of [...next.keys()].sort((one, other) => linked.has(one) - linked.has(other))) {
    const reached = new Map(depths.has(start) ? [] : [[start, 0]]);
    for (const [name, depth] of reached) {
      depths.set(name, depth);
      for (const each of next.get(name)) if (!depths.has(each) && !reached.has(each)) reached.set(each, depth + 1);
    }
  }
  return nodes.map(node => (node.kind ? depths.get(node.group) : -1));
}

function group(lanes, cards) {
  const node = page.run.nodes[lanes[0]];
  if (lanes.length === 1) return cards[lanes[0]];
  const about = { role: "group", "aria-label": `Replicas of ${node.group}` };
  return h(
    `div.group.replicas.${hasPeers(node) ? "peers" : ""}`,
    about,
    lanes.map(lane => cards[lane]),
  );
}

function card({ node, spans, state, error, mailbox, rate, now }) {
  const tone = spans.find(each => each.sort !== "role")?.sort ?? (node.kind ? "" : "outside");
  const about = { "data-key": node.name, "aria-pressed": view.card === node.name, onclick: () => chooseNode(node) };
  const chips = [...new Map(spans.map(each => [each.label ?? each.text, each]))];
  const first = mailbox ? `${number(mailbox)} waiting` : state === "ready" && state;
  return h(
    `button.card.${tone}`,
    about,
    h("b", {}, own(node.name)),
    chips.length &&
      h(
        "span.chips",
        {},
        chips.map(([label, each]) => h(`span.chip.${each.sort}`, { title: each.text }, label)),
      ),
    now?.status && now.state === "ready" && h("span", { title: now.status }, own(now.status.split("\n")[0])),
    error && h("span.error", { title: error }, own(error)),
    h("span.soft", {}, node.kind ? [first && `${first} · `, `${brief(rate)}/s`] : "outside the topology"),
    node.kind && h("span.mailbox", {}, h("i", { style: `width:${Math.min(100, 25 * Math.log10(1 + mailbox))}%` })),
  );
}

/** Returns a link for each pair of nodes that the topology links, or between which messages went. */
function linksOf(all) {
  const links = new Map(),
    lanes = new Map(all.map((each, lane) => [each.node.name, lane]));
  const add = (from, to, rate) => {
    const ends = from < to ? [from, to] : [to, from],
      key = ends.join();
    if (to === undefined || from === to) return;
    if (!links.has(key)) links.set(key, { ends, rate: 0, heads: new Set() });
    links.get(key).rate += rate;
    links.get(key).heads.add(to);
  };
  for (const [key, rate] of traffic().rates) add(Math.floor(key / all.length), key % all.length, rate);
  all.forEach((each, lane) => links.size < LINKS_MAX && each.node.links.forEach(name => add(lane, lanes.get(name), 0)));
  for (const link of links.values()) {
    const faults = link.ends.flatMap((lane, side) =>
      all[lane].spans.filter(each => each.others.includes(link.ends[1 - side])),
    );
    link.fault = ["cut", "slow"].find(sort => faults.some(each => each.sort === sort)) ?? "";
  }
  return [...links.values()].sort((one, other) => other.rate - one.rate).slice(0, LINKS_MAX);
}

/** Returns the four points of a curve between two boxes. Neighbours in a row or a column are joined by an arc. */
function curve(one, other, isAcross) {
  const dx = other.x - one.x,
    dy = other.y - one.y,
    bulge = far => Math.min(52, 14 + Math.abs(far) / 12);
  if (isAcross && Math.abs(dx) > 100) {
    const [x1, x2] = dx > 0 ? [one.right, other.left] : [one.left, other.right],
      x = (x1 + x2) / 2;
    return [
      [x1, one.y],
      [x, one.y],
      [x, other.y],
      [x2, other.y],
    ];
  }
  if (isAcross)
    return [
      [one.right, one.y],
      [one.right + 36, one.y],
      [other.right + 36, other.y],
      [other.right, other.y],
    ];
  const x1 = one.x + clamp(dx / 14, -44, 44),
    x2 = other.x - clamp(dx / 14, -44, 44);
  const isRow = Math.abs(one.top - other.top) < 20;
  const [y1, y2] = isRow ? [one.bottom, other.bottom] : dy > 0 ? [one.bottom, other.top] : [one.top, other.bottom];
  const y = isRow ? Math.max(y1, y2) + bulge(dx) : (y1 + y2) / 2;
  return [
    [x1, y1],
    [x1, y],
    [x2, y],
    [x2, y2],
  ];
}

function head([x, y], [fromX, fromY]) {
  const dx = 4 * Math.sign(fromX - x),
    dy = 4 * Math.sign(fromY - y);
  return `M${x + dx * 1.4 - dy} ${y + dy * 1.4 - dx}L${x} ${y}l${dx * 1.4 + dy} ${dy * 1.4 + dx}`;
}

function drawLinks(all, cards) {
  const boxes = cards.map(({ offsetLeft: left, offsetTop: top, offsetWidth: width, offsetHeight: height }) => ({
    left,
    top,
    right: left + width,
    bottom: top + height,
    x: left + width / 2,
    y: top + height / 2,
  }));
  const links = linksOf(all).filter(link => !view.card || link.ends.some(lane => all[lane].node.name === view.card));
  const taken = [...boxes],
    labels = [],
    isCrowded = links.length > 20;
  const ways = links
    .filter(link => link.rate || link.fault || !isCrowded)
    .map(({ ends, rate, heads, fault }) => {
      const points = curve(boxes[ends[0]], boxes[ends[1]], $("nodes").className),
        [start, ...rest] = points;
      const [x, y] = [0, 1].map(
        axis => (points[0][axis] + 3 * points[1][axis] + 3 * points[2][axis] + points[3][axis]) / 8,
      );
      const text = fault === "cut" ? "cut" : `${fault && `${fault} `}${brief(rate)}/s`,
        half = 3.4 * text.length;
      const isFree = !taken.some(
        box => box.left < x + half && box.right > x - half && box.top < y + 6 && box.bottom > y - 6,
      );
      if ((rate || fault) && isFree && labels.length < LABELS_MAX) {
        taken.push({ left: x - half, right: x + half, top: y - 6, bottom: y + 6 });
        labels.push(h(`g.${fault}`, { "aria-hidden": true }, h("text", { x, y: y + 4 }, text)));
      }
      const tips =
        (heads.has(ends[0]) ? head(start, points[1]) : "") + (heads.has(ends[1]) ? head(points[3], points[2]) : "");
      const share = rate / links[0].rate || 0,
        about = `${ends.map(lane => all[lane].node.name).join(" and ")}: ${text}`;
      return h(
        `g.${fault || (rate ? "" : "idle")}`,
        { role: "img", "aria-label": about },
        h("path", {
          d: `M${start}C${rest.join(" ")}`,
          "stroke-width": fault ? 1.6 : (isCrowded ? 0.4 : 1) + 1.8 * share,
        }),
        (!isCrowded || share > 0.3) && h("path", { d: tips, "stroke-width": 1.5 }),
      );
    });
  fill($("links"), ways, labels);
}
