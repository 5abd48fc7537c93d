// Fits the map into its panel. Buttons, keys and the wheel zoom it, and a drag or the scroll bars move it.

import { $, clamp, isShortcut } from "./text.js";

const SCALE_MAX = 2,
  STEP = 1.5;

let size = { width: 1, height: 1 },
  scale = 1,
  magnified = 1; // 1 shows the whole map

export function fitMap(layout = size) {
  size = layout;
  const map = $("map"),
    across = Math.min(1, map.offsetWidth / size.width);
  if (!across) return;
  map.style.height = `${Math.ceil(size.height * across)}px`; // the panel may grant less
  const whole = Math.min(across, map.offsetHeight / size.height);
  magnified = clamp(magnified, 1, SCALE_MAX / whole);
  scale = whole * magnified;
  map.classList.toggle("zoomed", magnified > 1);
  $("extent").style.cssText = `width:${size.width * scale}px;height:${size.height * scale}px`;
  $("ground").style.cssText = `width:${size.width}px;height:${size.height}px;scale:${scale}`;
}

/** Zooms, and keeps in place what is under the pointer, or else in the middle. */
function zoomMap(factor, pointer) {
  const frame = $("map").getBoundingClientRect(),
    { x, y } = pointer ?? { x: frame.x + frame.width / 2, y: frame.y + frame.height / 2 },
    before = $("extent").getBoundingClientRect();
  magnified *= factor;
  fitMap();
  const after = $("extent").getBoundingClientRect(),
    grown = after.width / before.width;
  $("map").scrollBy(after.x + (x - before.x) * grown - x, after.y + (y - before.y) * grown - y);
}

export function attendZoom() {
  const map = $("map");
  $("map-in").onclick = () => zoomMap(STEP);
  $("map-out").onclick = () => zoomMap(1 / STEP);
  $("map-fit").onclick = () => zoomMap(0);
  $("map-panel").onkeydown = event => {
    const factor = { "+": STEP, "=": STEP, "-": 1 / STEP, 0: 0 }[event.key];
    if (factor !== undefined && !isShortcut(event)) zoomMap(factor);
  };
  map.onwheel = event => {
    if (!event.ctrlKey && !event.metaKey) return; // a pinch on a touchpad comes with Ctrl
    event.preventDefault();
    zoomMap(Math.exp(-clamp(event.deltaY, -40, 40) / 100), event);
  };
  map.onpointermove = ({ buttons, pointerType, movementX, movementY }) => {
    if (buttons === 1 && pointerType === "mouse") map.scrollBy(-movementX, -movementY);
  };
}
