// What is known of the cluster. The events of the node fill it, and the views show it.

/** How long a change is marked, and a group stays among the worst after it recovered. */
export const RECENT_MS = 10_000;

const RANKS = ['error', 'warning', 'changing', 'paused', 'ok'];

export const state = {
  /** By name. */
  groups: new Map(),
  /** The last event of a group, by its name: `{ sentence, look, until }`, for as long as it is recent. */
  recent: new Map(),
  node: null,
  leader: null,
  members: [],
  /** Why the node cannot work as a member, or `null`. */
  problem: null,
  /** How long ago the node heard from the leader, or `null`. */
  staleMs: 0,
  /** How far the clock of the node is ahead of this one. */
  skewMs: 0,
  /** Since when the node does not answer. */
  lostAt: null,
  /** What it said, if it refused. */
  lostBecause: null,
  /** Since when the groups are not updated because the tab was hidden. */
  hiddenAt: null,
  /** Whether the groups were read. */
  isRead: false,
};

/** What time it is for the node. */
export function now() {
  return Date.now() + state.skewMs;
}

/** The name to show for the node. The name of a single node does not include its address. */
export function nodeName() {
  return state.members.length > 1 ? state.node : location.host;
}

/** Stores the metadata of an answer. */
export function learn(answer) {
  state.node = answer.node;
  state.leader = answer.leader;
  state.staleMs = answer.stale_ms;
  state.skewMs = Date.parse(answer.as_of) - Date.now();
}

/** How a group looks in a list: the class of its mark. */
export function look(group) {
  if (group.severity !== 'ok') return group.severity;
  if (group.status === 'active') return 'ok';
  return group.status === 'paused' ? 'paused' : 'changing';
}

/** The place among all groups, the worst first. One that recovered a moment ago stays where it can be seen. */
export function rank(group) {
  const worst = RANKS.indexOf(look(group));
  const recent = state.recent.get(group.name);
  return recent ? Math.min(worst, RANKS.indexOf(recent.look)) : worst;
}

export function replaceAll(groups) {
  state.groups = new Map(groups.map((group) => [group.name, group]));
  state.isRead = true;
}

/** Stores one group, `null` when it is gone. */
export function replace(name, group) {
  if (group) state.groups.set(name, group);
  else state.groups.delete(name);
}

/** Stores an event of a group. */
export function remember(name, sentence) {
  const group = state.groups.get(name);
  if (!group) return;
  const before = state.recent.get(name);
  const looks = [look(group), before?.look ?? 'ok'].map((name) => RANKS.indexOf(name));
  state.recent.set(name, { sentence, look: RANKS[Math.min(...looks)], until: Date.now() + RECENT_MS });
}

/** Forgets what is not recent any more, and returns the names of these groups. */
export function expire() {
  const over = [...state.recent].filter(([, recent]) => recent.until <= Date.now()).map(([name]) => name);
  for (const name of over) state.recent.delete(name);
  return over;
}
