// Requests to the node that served this page, relative to the path of the page.

const NODE = new URL('../', import.meta.url);
const READ_MS = 10_000;
const ALIVE_MS = 3_000;
const LOGIN_MS = 120_000;

/** An address of the API, such as `v1/groups`. */
export function address(path) {
  return new URL(path, NODE);
}

/** The page of another node. A node that uses TLS names its address with the scheme. */
export function pageOf(http) {
  return http.includes('://') ? `${http}/` : `http://${http}/`;
}

/** A request that the node refused, with its message. */
export class Refused extends Error {}

/** An error of a proxy in between, which may have passed the request on. */
class ProxyFailed extends Refused {}

export function get(path, limitMs = READ_MS) {
  return ask(path, { signal: AbortSignal.timeout(limitMs) }).catch(unanswered);
}

/** What the node reports of itself. 503 has the same content. */
export function health() {
  const options = { cache: 'no-store', signal: AbortSignal.timeout(READ_MS) };
  return fetch(address('v1/health'), options).then((response) => response.json()).catch(unanswered);
}

/** Asks what a change would do. The browser may ask for a login first, so the limit is long while the node is alive. */
export async function dryRun(path, body) {
  const stop = new AbortController();
  const timer = setInterval(() => get('v1/live', ALIVE_MS).catch(() => stop.abort()), ALIVE_MS);
  const signal = AbortSignal.any([stop.signal, AbortSignal.timeout(LOGIN_MS)]);
  try {
    return await ask(path, { method: 'POST', body: JSON.stringify({ ...body, dry_run: true }), signal }).catch(unanswered);
  } finally {
    clearInterval(timer);
  }
}

function unanswered(error) {
  throw error instanceof Refused ? error : new Error('The node does not answer.');
}

/** A `get` for repeated reads of one thing. It returns the answer or `{ error }`, and `null` if a later read came back first. */
export function inOrder() {
  let [sent, newest] = [0, 0];
  return async (path) => {
    const number = (sent += 1);
    const answer = await get(path).catch((error) => ({ error }));
    newest = Math.max(newest, number);
    return number === newest ? answer : null;
  };
}

/** Changes something. There is no limit here: the node answers when the change has ended, or when it gives up waiting. */
export async function send(method, path, body) {
  try {
    return await ask(path, { method, body: body && JSON.stringify(body) });
  } catch (error) {
    const why = 'The connection was lost before the node answered. The change may have happened: check the history.';
    throw error instanceof Refused && !(error instanceof ProxyFailed) ? error : new Error(why);
  }
}

/** The address of something that belongs to a group. */
export function within(group, ...rest) {
  return ['v1', 'groups', group, ...rest].map(encodeURIComponent).join('/');
}

async function ask(path, options) {
  const response = await fetch(address(path), { cache: 'no-store', ...options });
  const text = await response.text();
  if (!response.ok) throw refusal(response, text);
  return response.headers.get('content-type')?.startsWith('application/json') ? JSON.parse(text) : text;
}

/** A proxy in between may answer in a different format. */
export function refusal(response, text) {
  try {
    const { message } = JSON.parse(text).error;
    if (response.status === 401) return new Refused(`${message}. Reload the page to log in again.`);
    // A browser keeps a login until it is closed, and asks for no other one after a 403.
    const isReader = response.status === 403 && message.includes('may only read');
    return new Refused(isReader ? `${message}. To log in as someone else, open this page in a private window.` : message);
  } catch {
    const message = `The answer was ${response.status} ${response.statusText}.`;
    return response.status >= 500 ? new ProxyFailed(message) : new Refused(message);
  }
}
