// Elements and texts for people. All text enters the page here, as text nodes: nothing is ever parsed as markup.

export const $ = id => document.getElementById(id);

const STEERING = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]/g;

/** Writes out control characters, and the marks that show a text in another order than it has. */
export const safe = text => `${text}`.replace(STEERING, sign => `\\u${sign.charCodeAt().toString(16).padStart(4, 0)}`);

/** Makes an element from `tag.class`, attributes or handlers, and children. Children that are false or "" are left out. */
export function h(name, attributes, ...children) {
  const [tag, ...classes] = name.split(".");
  const isDrawn = ["g", "path", "text"].includes(tag);
  const element = isDrawn ? document.createElementNS($("links").namespaceURI, tag) : document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element[key] = value;
    else if (key === "style") element.style.cssText = value;
    else element.setAttribute(key, safe(value));
  }
  element.append(...nodes(children));
  return element;
}

const nodes = children =>
  children
    .flat(9)
    .filter(Boolean)
    .map(each => (each instanceof Node ? each : safe(each)));

/** Replaces the children of an element. The keyboard stays where it was, by `data-key`. */
export function fill(element, ...children) {
  const focused = element.contains(document.activeElement) && document.activeElement;
  element.replaceChildren(...nodes(children));
  if (!focused || focused.isConnected) return;
  const same = [...element.querySelectorAll("[data-key]")].find(each => each.dataset.key === focused.dataset.key);
  (same ?? element).focus({ preventScroll: true });
}

/** Keeps right-to-left letters of a user's text from moving the text around it. */
export const own = text => h("bdi", { dir: "ltr" }, text);

/** Returns whether a key was pressed for the browser, and not for the page. */
export const isShortcut = event => event.ctrlKey || event.metaKey || event.altKey;

export const speak = text => fill($("spoken"), text);

/** Returns a command, and a button that copies it. Where the browser forbids that, the command is left selected. */
export function command(text, attributes = {}) {
  const shown = h("pre", attributes, text);
  const onclick = async ({ target }) => {
    getSelection().selectAllChildren(shown);
    const word = await navigator.clipboard?.writeText(text).then(
      () => "Copied",
      () => null,
    );
    fill(target, word ?? "Selected: press Ctrl-C");
    speak(target.textContent);
  };
  return [shown, h("button", { onclick }, "Copy")];
}

export const number = value => `${value}`.replace(/\B(?=(\d{3})+$)/g, ",");
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

const rounded = value => +value.toPrecision(3);

export function brief(value) {
  if (value >= 999500) return `${rounded(value / 1e6)}M`;
  return value >= 1e4 ? `${rounded(value / 1e3)}k` : `${value < 10 ? +value.toPrecision(2) : Math.round(value)}`;
}

const UNITS = [
  [3600e9, "h"],
  [60e9, "min"],
  [1e9, "s"],
  [1e6, "ms"],
  [1e3, "µs"],
];

export function duration(ns) {
  const [size, unit] = UNITS.find(([size]) => Math.abs(ns) >= size) ?? [1, "ns"];
  return `${rounded(ns / size)} ${unit}`;
}

/** Returns a word as a shell takes it. */
export const quoted = word => (/^[\w@./:-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** Returns the first index below `length` whose key is at least `value`. Keys ascend. */
export function bisect(length, key, value) {
  let low = 0;
  for (let high = length; low < high;) {
    const middle = (low + high) >>> 1;
    if (key(middle) < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

export const clamp = (value, low, high) => Math.max(low, Math.min(high, value));
