// The console's icons: strokes on a grid of 16 by 16. Each stands beside words that say the same.

import { h } from "../core/dom.js";

const PATHS = {
  map: "M1.5 3.8 5.8 2l4.4 2 4.3-1.8v10L10.2 14l-4.4-2-4.3 1.8zM5.8 2v10M10.2 4v10",
  topics: "M2 3.5h12M2 8h8M2 12.5h10.5",
  groups: "M6 7.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5zM1.5 13.5c.4-4.8 8.6-4.8 9 0M11 2.8c2.3.8 2.3 3.6 0 4.4M12.3 10c1.3.6 2 1.8 2.2 3.5",
  broker: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.8h.5M4.5 11.3h.5",
  controller: "M8 1.5 13.7 4.8v6.4L8 14.5l-5.7-3.3V4.8zM8 9.5a1.5 1.5 0 1 0 0-3 1.5 1.5 0 0 0 0 3z",
  links: "M2 5h11.5M11 2.5 13.5 5 11 7.5M14 11H2.5M5 8.5 2.5 11 5 13.5",
  backup: "M1.5 2.5h13V6h-13zM2.8 6v7.5h10.4V6M6.3 8.8h3.4",
  transactions: "M5 2H2.5v12H5M11 2h2.5v12H11M5.5 8.2l1.8 1.8 3.2-3.8",
  access: "M3 7h10v7H3zM5.2 7V4.8c0-3.8 5.6-3.8 5.6 0V7M8 9.8v1.4",
  charts: "M2 2v12h12M4.5 10.5l3-4 2.5 2L13.5 4",
  events: "M3.5 1.5v13M2 4h3M2 8h3M2 12h3M7.5 4H14M7.5 8H12M7.5 12H14",
  region: "M8 14.5a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM1.5 8h13M8 1.5c-3.5 3.5-3.5 9.5 0 13 3.5-3.5 3.5-9.5 0-13",
  theme: "M8 14a6 6 0 1 0 0-12 6 6 0 0 0 0 12zM8 2v12M8 5l3.5-1.5M8 8l5.3-2.3M8 11l6-2.6",
  good: "M8 14.5a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM5.2 8.2l2 2 3.6-4.2",
  warn: "M8 2 14.8 13.8H1.2zM8 6.5v3.2M8 11.7v.1",
  bad: "M8 14.5a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM5.7 5.7l4.6 4.6M10.3 5.7l-4.6 4.6",
  info: "M8 14.5a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM8 7.3v3.9M8 4.9V5",
  neutral: "M8 14.5a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM5.3 8h5.4",
};

/** @typedef {keyof typeof PATHS} Icon */

/** @param {Icon} name */
export function icon(name) {
  return h("svg.icon", { viewBox: "0 0 16 16", "aria-hidden": true }, h("path", { d: PATHS[name] }));
}
