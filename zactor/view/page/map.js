// The map has a card for each node with its replicas, and an edge between cards that are linked or exchange messages.
//
// The layout depends on the whole run, and not on the moment, so cards stay in place while the user moves in time.
// The event `request-path` on the document highlights a list of [sender, target]. An empty list ends that.

import { cardElement, cardHeight } from "./map-cards.js";
import { inColumns, layOut } from "./map-layout.js";
import { attendZoom, fitMap } from "./map-zoom.js";
import { rates, states, traffic } from "./states.js";
import { $, brief, clamp, duration, fill, h } from "./text.js";
import { isFollowing, moment, page, view } from "./view.js";

const EDGES_MAX = 200,
  LABELS_MAX = 14,
  LABEL_WIDTH = 48;

let graph = {},
  layout = {},
  path = [],
  last = "";

export function showMap() {
  const { run } = page;
  if (!run) return;
  const isOff = view.map === "off",
    when = page.now && isFollowing() ? "now" : `at ${run.clock(moment())}`;
  $("map").hidden = $("map-zoom").hidden = isOff;
  fill($("fold"), isOff ? "Show" : "Hide");
  fill($("moment"), !isOff && `${when} · rates over ${duration(traffic().length)}`);
  const room = $("map").offsetWidth;
  if (!room) return;
  if (graph.run !== run) graph = graphOf(run);
  if (layout.graph !== graph || layout.room !== room) layout = layoutFor(room);
  fitMap(layout);
  const all = states(),
    steps = path.map(names => names.map(laneOf)),
    cards = graph.cards.map(card => placed(card, all, steps.flat())),
    key = [room, traffic().key, steps, ...cards.map(each => each.outerHTML)].join();
  if (key === last) return;
  last = key;
  $("map").classList.toggle("traced", steps.length > 0);
  fill($("nodes"), cards);
  drawEdges(all, steps);
}

function laneOf(name) {
  const { lanes, names, nodes } = page.run,
    lane = lanes[names.indexOf(name)];
  return lane >= 0 ? lane : nodes.findIndex(node => [node.name, node.group].includes(name.split(":")[0]));
}

const lanesIn = key => [Math.floor(key / page.run.nodes.length), key % page.run.nodes.length];

/** Returns the cards and the busiest edges. An edge points along its links, or else along its messages. */
function graphOf(run) {
  const { nodes } = run,
    named = new Map(nodes.map((node, lane) => [node.name, lane])),
    cardOf = [],
    edges = new Map();
  const cards = [...Map.groupBy(nodes.keys(), lane => nodes[lane].group)].map(([name, lanes], index) => {
    const card = { name, lanes, index, isOutside: !nodes[lanes[0]].kind, targets: [] };
    for (const lane of lanes) cardOf[lane] = card;
    return card;
  });
  const keyOf = lanes => `${lanes.map(lane => cardOf[lane]?.index).sort()}`;
  const join = (lanes, rate, isLink) => {
    const [from, to] = lanes.map(lane => cardOf[lane]);
    if (!from || !to || from === to) return;
    if (!edges.has(keyOf(lanes))) edges.set(keyOf(lanes), { ends: [from, to], rate: 0, heads: new Set(), isLink });
    const edge = edges.get(keyOf(lanes));
    edge.rate += rate;
    if (isLink && !edge.heads.has(to)) from.targets.push(to);
    if (isLink === edge.isLink) edge.heads.add(to);
  };
  nodes.forEach((node, lane) => node.links.forEach(name => join([lane, named.get(name)], 0, true)));
  for (const [key, rate] of rates(run, run.first, run.last + 1)) join(lanesIn(key), rate, false);
  const busiest = new Set([...edges.values()].sort((one, other) => other.rate - one.rate).slice(0, EDGES_MAX));
  const kept = [...edges.values()].filter(edge => busiest.has(edge)); // in an order that no live rate changes
  return { run, cards, edges: kept, edgeOf: lanes => edges.get(keyOf(lanes)) };
}

/** A small topology gets larger cards, with more lines. */
function layoutFor(room) {
  const columns = inColumns(graph.cards),
    rows = Math.max(...columns.map(column => column.length)),
    share = (room - 10) / Math.max(1, columns.length),
    width = Math.floor(clamp(share * 0.72, 126, 220)),
    gap = Math.floor(clamp(share - width, 36, 110)),
    lines = clamp(5 - rows, 1, 3) + (graph.run.nodes.some(node => node.host) ? 1 : 0),
    heightOf = card => cardHeight(card, width, lines);
  return { graph, room, lines, gap, cardWidth: width, ...layOut(columns, graph.edges, { width, gap, heightOf }) };
}

function placed(card, all, visited) {
  const { left, y, height } = layout.boxes.get(card),
    members = card.lanes.map(lane => all[lane]),
    element = cardElement(card, members, layout.lines),
    isVisited = card.lanes.map(lane => visited.includes(lane));
  element.style.cssText = `left:${left}px;top:${y - height / 2}px;width:${layout.cardWidth}px;height:${height}px`;
  element.classList.toggle("visited", isVisited.includes(true));
  element.querySelectorAll(".replica").forEach((mark, index) => mark.classList.toggle("visited", isVisited[index]));
  return element;
}

/** Returns each edge with its present rate and fault, and whether the request took it. Faults come first. */
function edgeStates(all, steps) {
  const found = new Map(graph.edges.map(edge => [edge, { edge, rate: 0, fault: "", isVisited: false }])),
    between = lanes => found.get(graph.edgeOf(lanes)) ?? {};
  for (const [key, rate] of traffic().rates) between(lanesIn(key)).rate += rate;
  for (const lanes of steps) between(lanes).isVisited = true;
  for (const sort of ["slow", "cut"]) {
    all.forEach(({ spans }, lane) => {
      for (const span of spans) if (span.sort === sort) for (const other of span.others) between([lane, other]).fault = sort;
    });
  }
  return [...found.values()].sort((one, other) => !one.fault - !other.fault || other.rate - one.rate);
}

function drawEdges(all, steps) {
  const edges = edgeStates(all, steps),
    most = Math.max(...edges.map(each => each.rate)),
    chosen = graph.cards.find(card => card.lanes.some(lane => all[lane].node.name === view.card)),
    taken = [],
    labels = [];
  const lines = edges.map(({ edge, rate, fault, isVisited }) => {
    const { line, heads, middle } = layout.routes.get(edge),
      text = fault || `${brief(rate)}/s`,
      isAside = !isVisited && (chosen ? !edge.ends.includes(chosen) : steps.length > 0),
      isWanted = !isAside && (fault || (rate && (chosen || layout.gap >= 1.5 * LABEL_WIDTH))),
      isFree = !taken.some(({ x, y }) => Math.abs(x - middle.x) < LABEL_WIDTH && Math.abs(y - middle.y) < 14);
    if (isWanted && isFree && labels.length < LABELS_MAX) {
      taken.push(middle);
      labels.push(h(`g.${fault}`, { "aria-hidden": true }, h("text", middle, text)));
    }
    const isIdle = !chosen && (!rate || edge.ends.some(card => card.isOutside));
    return h(
      `g.${fault}.${isVisited ? "visited" : isAside ? "aside" : isIdle && !fault ? "idle" : ""}`,
      { role: "img", "aria-label": `${edge.ends.map(card => card.name).join(" and ")}: ${text}` },
      h("path", { d: line, "stroke-width": isVisited ? 2.2 : 1.1 + (rate / most || 0) }),
      h("path", { d: heads.filter((_, side) => edge.heads.has(edge.ends[side])).join(""), "stroke-width": 1.5 }),
    );
  });
  const isOnTop = line => line.classList.contains("visited") - line.classList.contains("aside");
  fill($("links"), lines.reverse().sort((one, other) => isOnTop(one) - isOnTop(other)), labels);
}

document.addEventListener("request-path", ({ detail }) => {
  path = detail;
  showMap();
});
new ResizeObserver(() => requestAnimationFrame(showMap)).observe($("map"));
attendZoom();
