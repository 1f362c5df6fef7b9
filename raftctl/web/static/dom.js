// Build elements, update the page in place, and format times.
// server.py joins dom.js, sections.js and main.js into one module.
// No string ever becomes markup. The page's policy (Trusted Types) makes the browser refuse any attempt.

const SVG_TAGS = new Set(["svg", "rect", "path"]);
// Control characters, and those that reverse the direction of text, could disguise what a server or a user wrote.
const HIDDEN = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

function printable(text) {
  return String(text).replace(HIDDEN, (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** el("p.note", {title: "…"}, "text", [more]). Attributes are optional. Children that are null, false or "" are left out. */
function el(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const node = SVG_TAGS.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  if (classes.length) node.setAttribute("class", classes.join(" "));
  if (children[0]?.constructor === Object) {
    for (const [name, value] of Object.entries(children.shift())) if (value != null) node.setAttribute(name, value);
  }
  for (const child of children.flat(Infinity)) {
    if (child || child === 0) node.append(child instanceof Node ? child : printable(child));
  }
  return node;
}

/** Make `old` equal to `next`, but touch only what differs: selected text, focus and scroll position stay. */
function patch(old, next) {
  if (old.nodeName !== next.nodeName || old.id !== next.id) {
    old.replaceWith(next);
  } else if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
  } else {
    for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    const [had, wanted] = [[...old.childNodes], [...next.childNodes]];
    wanted.forEach((child, at) => (had[at] ? patch(had[at], child) : old.append(child)));
    for (const extra of had.slice(wanted.length)) extra.remove();
  }
}

const two = (number) => String(number).padStart(2, "0");
const day = (date) => `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;

/** Local time, with the date unless it is today. */
function clock(ms) {
  const date = new Date(ms);
  const time = [date.getHours(), date.getMinutes(), date.getSeconds()].map(two).join(":");
  return day(date) === day(new Date()) ? time : `${day(date)} ${time}`;
}

/** The controllers write times in UTC. One that follows a flag belongs to a command, and stays. */
function localTimes(text) {
  return text.replace(/(?<=\s)(?<!--\S+\s)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ/g, (utc) => (Number.isNaN(Date.parse(utc)) ? utc : clock(Date.parse(utc))));
}

function zone() {
  const parts = new Intl.DateTimeFormat("en", { timeZoneName: "short" }).formatToParts();
  return parts.find((part) => part.type === "timeZoneName").value;
}

function roughly(seconds) {
  const whole = Math.max(0, Math.floor(seconds));
  if (whole < 120) return `${whole} s`;
  if (whole < 7200) return `${Math.floor(whole / 60)} min`;
  return whole < 172800 ? `${Math.floor(whole / 3600)} h` : `${Math.floor(whole / 86400)} days`;
}

function precisely(seconds) {
  if (Math.abs(seconds) < 1) return `${Math.round(seconds * 1000)}\u00a0ms`;
  return seconds < 120 ? `${seconds.toFixed(2)}\u00a0s` : roughly(seconds);
}

const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
