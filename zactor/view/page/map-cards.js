// A card of the map shows a node, or all its replicas with a mark for each. Its notes begin with the worst.

import { brief, h, number, own } from "./text.js";
import { chooseNode, view } from "./view.js";

const FLOOD_MIN = 1000; // waiting messages: a tenth of what a mailbox holds by default
const MARKS_BESIDE = 3; // more marks than these stand below the name
const MARK = 18,
  LINE = 15; // pixels, as in map.css
const URGENCY = ["down", "cut", "stuck", "slow", "error", "lead", "fault", "unknown", "role"];

const urgency = note => (note ? URGENCY.indexOf(note.sort) : URGENCY.length);
const byUrgency = (one, other) => urgency(one) - urgency(other);
const markOf = node => node.name.match(/\d+$/)?.[0] ?? "·";

export function cardHeight({ lanes }, width, lines) {
  const rows = lanes.length > MARKS_BESIDE ? Math.ceil(lanes.length / Math.floor((width - 14) / MARK)) : 0;
  return 7 + MARK * (1 + rows) + LINE * lines;
}

function notesOf({ spans, error, mailbox, now }) {
  return [
    mailbox >= FLOOD_MIN && { sort: "stuck", text: `${number(mailbox)} waiting` },
    ...spans.map(({ sort, label, text }) => ({
      sort: ["blocked", "hung"].includes(text) ? "stuck" : sort,
      text: label ?? text,
    })),
    error && { sort: "error", text: error },
    now?.status && now.state === "ready" && { sort: "role", text: now.status.split("\n")[0] },
  ]
    .filter(Boolean)
    .sort(byUrgency);
}

/** Returns the attributes of the button that selects a node. */
function choice({ node, notes, state }) {
  const texts = notes.length ? notes.map(note => note.text) : [state],
    title = `${node.name}${node.host && ` on ${node.host}`}: ${texts.join("; ")}`;
  const onclick = event => {
    event.stopPropagation();
    chooseNode(node);
  };
  return { "data-key": node.name, "aria-pressed": view.card === node.name, "aria-label": title, title, onclick };
}

function mark(member) {
  const leads = member.notes.some(note => note.sort === "lead") ? "leads" : "";
  return h(`button.replica.${member.notes[0]?.sort ?? ""}.${leads}`, choice(member), markOf(member.node));
}

/** Returns a line for each distinct note. It names its replicas, unless all have it. */
function noteLines(members) {
  const notes = members.flatMap(({ node, notes }) => notes.map(note => ({ ...note, mark: markOf(node) })));
  return [...Map.groupBy(notes.sort(byUrgency), note => note.text)].map(([text, same]) => {
    const marks = [...new Set(same.map(note => note.mark))],
      who = marks.length > MARKS_BESIDE ? `${marks.length} of ${members.length}` : marks.join(", ");
    return h(`span.note.one.${same[0].sort}`, { title: text }, marks.length < members.length && `${who}: `, own(text));
  });
}

/** Returns the element of a card, with at most so many `lines` below its name. */
export function cardElement({ name, isOutside }, states, lines) {
  const members = states.map(state => ({ ...state, notes: notesOf(state) })),
    [worst] = members.toSorted((one, other) => byUrgency(one.notes[0], other.notes[0])),
    total = key => members.reduce((sum, member) => sum + member[key], 0),
    hosts = [...new Set(members.map(member => member.node.host))].filter(Boolean).join(", "),
    waiting = total("mailbox") && total("mailbox") < FLOOD_MIN && `${total("mailbox")} waiting · `,
    load = isOutside ? "outside" : [waiting, `${brief(total("rate"))}/s`];
  const notes = [...noteLines(members), h("span.note.one", {}, load)].slice(0, hosts ? lines - 1 : lines),
    body = [notes, hosts && h("span.note.one", { title: hosts }, "on ", own(hosts))],
    classes = `card.${worst.notes[0]?.sort ?? ""}.${isOutside ? "outside" : ""}`;
  if (members.length === 1) return h(`button.${classes}`, choice(worst), h("b.one", {}, own(worst.node.name)), body);
  return h(
    `div.${classes}.${members.length > MARKS_BESIDE ? "many" : ""}`,
    { role: "group", "aria-label": `Replicas of ${name}`, onclick: () => chooseNode(worst.node) },
    h("b.one", { title: name }, own(name)),
    h("span.replicas", {}, members.map(mark)),
    body,
  );
}
