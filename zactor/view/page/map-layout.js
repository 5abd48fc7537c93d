// Places the map's cards in columns, and finds a route for each edge, after Sugiyama, Tagawa and Toda (1981).
//
// No edge crosses a card: an edge bends only between columns, and passes a column through a slot of its own.

import { clamp } from "./text.js";

const MARGIN = 10,
  SPACE = 8,
  SWEEPS = 8;

const mean = values => values.reduce((sum, each) => sum + each, 0) / values.length;

/** Returns the cards by column. A card stands right of the first card that links to it, or as near as there is room. */
export function inColumns(cards) {
  const inner = cards.filter(card => !card.isOutside),
    rows = Math.max(5, Math.ceil(Math.sqrt(inner.length))),
    columns = Array.from({ length: rows + 1 }, () => []),
    linked = new Set(inner.flatMap(card => card.targets)),
    placed = new Set();
  for (const start of inner.toSorted((one, other) => linked.has(one) - linked.has(other))) {
    const wishes = new Map([[start, 0]]);
    for (const [card, wish] of wishes) {
      if (placed.has(card)) continue;
      const free = [...columns.keys()].filter(index => columns[index].length < rows),
        index = free.find(each => each >= wish) ?? free.at(-1);
      columns[index].push(card);
      placed.add(card);
      for (const target of card.targets) if (!wishes.has(target)) wishes.set(target, index + 1);
    }
  }
  return [cards.filter(card => card.isOutside), ...columns].filter(column => column.length);
}

/** Returns the size of the map, the box of each card, and the route of each edge. */
export function layOut(cardColumns, edges, { width, gap, heightOf }) {
  const slotAt = (column, height) => ({ column, height, left: MARGIN + column * (width + gap), near: new Set() }),
    boxes = new Map(cardColumns.flatMap((cards, index) => cards.map(card => [card, slotAt(index, heightOf(card))]))),
    columns = cardColumns.map(cards => cards.map(card => boxes.get(card))),
    degrees = Map.groupBy(edges.flatMap(edge => edge.ends), card => card);
  // The long edges of a card with many edges share their slots, like the branches of one trunk.
  const passage = (hub, column) => {
    if (!columns[column].some(slot => slot.hub === hub)) columns[column].push({ ...slotAt(column, 0), hub });
    return columns[column].find(slot => slot.hub === hub);
  };
  const chains = edges.map(({ ends }) => {
    const [from, to] = ends.map(card => boxes.get(card)),
      hub = degrees.get(ends[0]).length >= degrees.get(ends[1]).length ? from : to,
      step = Math.sign(to.column - from.column),
      chain = [from];
    for (let column = from.column + step; column !== to.column; column += step) chain.push(passage(hub, column));
    chain.push(to);
    chain.slice(1).forEach((slot, index) => {
      slot.near.add(chain[index]);
      chain[index].near.add(slot);
    });
    return chain;
  });
  const height = Math.max(0, ...columns.map(lengthOf)) + MARGIN;
  for (const column of columns) stack(column, () => height / 2, height);
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    for (const column of sweep % 2 ? columns.toReversed() : columns)
      stack(column, slot => (slot.near.size ? mean([...slot.near].map(each => each.y)) : height), height);
  }
  const routes = new Map(edges.map((edge, index) => [edge, route(chains[index], width, gap)]));
  return { width: MARGIN + columns.length * (width + gap) - gap / 3, height, boxes, routes };
}

const lengthOf = slots => slots.reduce((sum, slot) => sum + slot.height + SPACE, 0);

/** Moves each slot of a column near the height that it wishes. Slots that would overlap move as one block. */
function stack(column, wishOf, height) {
  const wishes = new Map(column.map(slot => [slot, wishOf(slot)])),
    blocks = [];
  const blockOf = slots => {
    const length = lengthOf(slots),
      top = clamp(mean(slots.map(slot => wishes.get(slot))) - length / 2, 0, height - MARGIN / 2 - length);
    return { slots, top, bottom: top + length };
  };
  for (const slot of column.sort((one, other) => wishes.get(one) - wishes.get(other))) {
    let block = blockOf([slot]);
    while (blocks.at(-1)?.bottom > block.top) block = blockOf([...blocks.pop().slots, ...block.slots]);
    blocks.push(block);
  }
  for (let { slots, top } of blocks) {
    for (const slot of slots) {
      slot.y = Math.round(top + (SPACE + slot.height) / 2);
      top += slot.height + SPACE;
    }
  }
}

/** Returns where an edge leaves a slot for another. The edges of a side are spread, so that their heads stay apart. */
function port(slot, other, width) {
  const sideOf = each => (each.column < slot.column ? -1 : 1),
    side = sideOf(other),
    all = [...slot.near].filter(each => sideOf(each) === side).sort((one, next) => one.y - next.y),
    step = Math.min(9, (0.8 * slot.height) / all.length);
  return { x: slot.left + (side > 0 ? width : 0), y: slot.y + step * (all.indexOf(other) - (all.length - 1) / 2), side };
}

/** Returns the line through a chain of slots, an arrowhead for each end, and a place for a label. */
function route(chain, width, gap) {
  const bends = chain.slice(1).map((slot, index) => [port(chain[index], slot, width), port(slot, chain[index], width)]),
    pull = ({ x, y, side }) => [x + side * gap * 0.6, y],
    curves = bends.map(([from, to]) => `${from.x},${from.y}C${pull(from)} ${pull(to)} ${to.x},${to.y}`),
    head = ({ x, y, side }) => `M${x + 5 * side},${y - 3}L${x},${y}l${5 * side},3`,
    last = bends.at(-1);
  return {
    line: `M${curves.join("L")}`,
    heads: [head(bends[0][0]), head(last[1])],
    middle: { x: mean(last.map(end => end.x + (end.side * gap) / 2)), y: mean(last.map(end => end.y)) },
  };
}
