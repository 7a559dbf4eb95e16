// Another master: switchover and failover, each with the dry run of the node first.

import { dryRun, send, within } from './api.js';
import { ask, choice, tick } from './dialog.js';
import { exact, size } from './words.js';

export function openSwitchover(group) {
  const to = successors(group);
  ask({
    title: `Switch over ${group.name}`,
    fields: [to.field],
    // Under load the best replica changes all the time. A switchover loses nothing, so the confirmed one only has to be fit.
    plan: (confirmed) => prepare(group, 'switchover', { to: confirmed?.to ?? (to.value() || undefined) }, 'Switch over'),
  });
}

export function openFailover(group) {
  const to = successors(group);
  const force = tick('Replace the master although it is not known to be dead. Writes may be lost.');
  ask({
    title: `Fail over ${group.name}`,
    fields: [to.field, force.field],
    plan: () => prepare(group, 'failover', { force: force.value(), ...(to.value() && { to: to.value() }) }, 'Fail over'),
  });
}

function successors(group) {
  const replicas = group.instances.filter((instance) => instance.addr !== group.master);
  return choice('New master', [['', 'The best replica'], ...replicas.map(({ addr }) => [addr, addr])]);
}

async function prepare(group, kind, wish, verb) {
  const path = within(group.name, kind);
  const draft = await dryRun(path, wish);
  const to = draft.new_master;
  return {
    to,
    sentence: `${to} becomes the master in place of ${draft.old_master}.`,
    steps: draft.plan,
    warnings: draft.warnings,
    verb: `${verb} to ${to}`,
    // Use the replica that was shown, even if another one is the best a moment later.
    act: async () => ended(await send('POST', path, { ...wish, to }), group, draft.warnings),
  };
}

function ended({ outcome, reason, old_master, new_master, write_gap_ms, bytes_possibly_lost, warnings }, group, shown) {
  if (outcome === 'undone' || outcome === 'vetoed') {
    return { sentence: `${new_master} is the master: the change was ${outcome}.`, warnings: [reason] };
  }
  if (outcome !== 'done') {
    const what = outcome === 'failed' ? 'The change failed' : 'The change has not ended yet';
    return { sentence: `${what}. Check in the history which server is the master.`, warnings: [reason].filter(Boolean) };
  }
  const gap = write_gap_ms === null ? '' : ` Clients could not write for ${exact(write_gap_ms)} ms.`;
  const lost = bytes_possibly_lost ? [`at least ${size(bytes_possibly_lost, group.flavor)} of writes are lost`] : [];
  const news = warnings.filter((warning) => !shown.includes(warning));
  return { sentence: `Done: ${new_master} is the master in place of ${old_master}.${gap}`, warnings: [...lost, ...news] };
}
