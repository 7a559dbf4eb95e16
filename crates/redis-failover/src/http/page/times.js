// Times for people: in their own time zone, and how long ago.

import { el } from './dom.js';
import { now } from './state.js';
import { duration } from './words.js';

const MOMENT = /(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)/;

/** The time of today, or the day and the time. Its tooltip shows the format of the log. */
export function moment(text) {
  const at = new Date(text);
  const isToday = at.toDateString() === new Date().toDateString();
  const time = at.toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23' });
  const day = at.toLocaleDateString([], { day: 'numeric', month: 'short', year: 'numeric' });
  return el('time', { datetime: text, title: text }, isToday ? time : `${day}, ${time}`);
}

/** A sentence of the node, with the moments in it. */
export function prose(sentence) {
  return sentence.split(MOMENT).map((part, at) => (at % 2 === 1 ? moment(part) : part));
}

/** `for 4 s`, from a moment on. */
export function since(at) {
  return el('span', { class: 'since', 'data-since': at }, words(at));
}

export function countOn() {
  for (const node of document.querySelectorAll('[data-since]')) {
    const text = words(node.dataset.since);
    if (node.textContent !== text) node.textContent = text;
  }
}

function words(at) {
  return `for ${duration(Math.max(0, now() - Date.parse(at)))}`;
}
