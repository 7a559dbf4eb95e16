// The events of the node, while the page is visible. `EventSource` would hide why a connection fails, and the keepalives that
// show whether it still works.

import { address, refusal } from './api.js';

const SILENCE_MAX_MS = 15_000;
const RETRY_MIN_MS = 500;
const RETRY_MAX_MS = 2_000;

/**
 * Calls `on.event(kind, data)` for each event, `on.found()` when a connection is open and `on.lost(error)` when it does not.
 * While the page is hidden there is no connection: browsers allow few to one host, and the node accepts only a few.
 */
export async function listen(path, on) {
  let wait = RETRY_MIN_MS;
  for (;;) {
    await visible();
    const stop = new AbortController();
    const hide = () => document.hidden && stop.abort('hidden');
    document.addEventListener('visibilitychange', hide);
    try {
      await follow(path, stop, {
        ...on,
        found() {
          wait = RETRY_MIN_MS;
          on.found();
        },
      });
    } catch (error) {
      if (stop.signal.reason !== 'hidden') on.lost(error);
    }
    document.removeEventListener('visibilitychange', hide);
    if (stop.signal.reason === 'hidden') continue;
    await new Promise((resolve) => setTimeout(resolve, wait));
    wait = Math.min(wait * 2, RETRY_MAX_MS);
  }
}

async function follow(path, stop, on) {
  let timer;
  const heard = () => {
    clearTimeout(timer);
    timer = setTimeout(() => stop.abort(new Error('silence')), SILENCE_MAX_MS);
  };
  heard();
  try {
    const response = await fetch(address(path), { cache: 'no-store', signal: stop.signal });
    if (!response.ok) throw refusal(response, await response.text());
    on.found();
    let rest = '';
    for await (const text of chunks(response.body)) {
      heard();
      // An event may come in many pieces, so only the new one is searched, with the line end that may come before it.
      const from = Math.max(0, rest.length - 1);
      rest += text;
      if (!rest.includes('\n\n', from)) continue;
      const events = rest.split('\n\n');
      rest = events.pop();
      for (const event of events) tell(event, on);
    }
    throw new Error('the node ended the connection');
  } finally {
    clearTimeout(timer);
  }
}

async function* chunks(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    yield value;
  }
}

function tell(event, on) {
  const fields = new Map();
  for (const line of event.split('\n')) {
    const colon = line.indexOf(': ');
    if (colon > 0) fields.set(line.slice(0, colon), line.slice(colon + 2));
  }
  if (fields.has('data')) on.event(fields.get('event'), JSON.parse(fields.get('data')));
}

function visible() {
  if (!document.hidden) return Promise.resolve();
  return new Promise((resolve) => {
    const check = () => {
      if (document.hidden) return;
      document.removeEventListener('visibilitychange', check);
      resolve();
    };
    document.addEventListener('visibilitychange', check);
  });
}
