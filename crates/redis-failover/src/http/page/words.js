// Figures, times and names in words. What happened, and why, is always said in the sentences of the API.

import { state } from './state.js';

const UNITS = ['bytes', 'kB', 'MB', 'GB', 'TB'];

/** A duration in the one unit that matters. */
export function duration(ms) {
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  const seconds = ms / 1000;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/** Milliseconds, as exactly as the record has them. */
export function exact(ms) {
  return ms.toLocaleString('en', { minimumFractionDigits: 3, maximumFractionDigits: 3 });
}

export function size(bytes, flavor) {
  if (flavor === 'ledisdb') return `${bytes.toLocaleString('en')} log ${bytes === 1 ? 'entry' : 'entries'}`;
  let unit = 0;
  let value = bytes;
  for (; value >= 1000 && unit < UNITS.length - 1; unit += 1) value /= 1000;
  return `${unit === 0 ? value : value.toPrecision(value >= 100 ? 3 : 2)} ${UNITS[unit]}`;
}

/** `MasterCrashed` and `failing_over` as people write them. */
export function spaced(name) {
  return name.replaceAll('_', ' ').replace(/([a-z])([A-Z])/g, '$1 $2').toLowerCase();
}

/** When the group entered its current state, if that is known. */
export function conditionSince({ status, diagnosis, severity }) {
  const isDiagnosis = status === 'active' && (diagnosis.name !== 'Healthy' || severity === 'ok');
  return isDiagnosis ? diagnosis.since_at : null;
}

/** A few words on a group. */
export function condition(group) {
  if (group.status !== 'active') return spaced(group.status);
  if (group.diagnosis.name !== 'Healthy' || group.severity === 'ok') return spaced(group.diagnosis.name);
  const down = group.instances.filter((instance) => instance.state === 'down').length;
  if (down === 0) return 'next failover would fail';
  return down === 1 ? 'one replica down' : `${down} replicas down`;
}

/** The diagnosis, and why no action is taken. Only the leader knows that reason. */
export function sentence(group) {
  const { reason, not_acting_because: idle } = group.diagnosis;
  const stopped = group.status === 'paused' || group.status === 'halted' ? group.status_reason : null;
  const said = stopped ? `${stopped}; ${reason}` : reason;
  const isNews = idle && !stopped && !reason.includes(idle);
  return isNews && state.node === state.leader ? `${said}; nothing is done: ${idle}` : said;
}

const EVIDENCE = {
  refusing: 'refuses connections',
  silent: 'does not answer',
  loading: 'is loading its data',
  auth: 'refuses the login',
  misconf: 'refuses writes',
  busy: 'serves no clients',
  garbage: 'does not speak its protocol',
  unresolved: 'its name cannot be resolved',
};

/** The state of a server as text. */
export function stateOf(instance, group) {
  if (instance.how !== 'replied') return EVIDENCE[instance.how] ?? instance.how;
  if (instance.state !== 'up') return instance.state;
  if (instance.addr === group.master) return instance.role === 'master' ? 'writable' : `is a ${instance.role}`;
  if (instance.role === 'master') return 'is a master too';
  if (instance.link === 'down') {
    return instance.link_down_ms === null ? 'is not linked' : `link down for ${duration(instance.link_down_ms)}`;
  }
  if (instance.lag_bytes === null && instance.follows) return `follows ${instance.follows}`;
  return instance.lag_bytes ? `${size(instance.lag_bytes, group.flavor)} behind` : 'in sync';
}
