// Pause, resume, rules for promotion, and forgetting a replica.

import { get, send, within } from './api.js';
import { ask, choice, text } from './dialog.js';
import { now } from './state.js';
import { sentence, spaced } from './words.js';

const MINUTE_MS = 60_000;
const ENDS = [
  ['', 'not automatically'],
  [15, 'in 15 minutes'],
  [60, 'in 1 hour'],
  [240, 'in 4 hours'],
  [1440, 'in 1 day'],
];

const RULES = {
  '': 'Priority and data decide alone whether it is promoted.',
  prefer: 'It is promoted before replicas with the same data.',
  prefer_not: 'It is promoted after replicas with the same data.',
  never: 'It is never promoted, even if no other replica is left.',
};

export function openPause(group) {
  const reason = text('Reason', 'Shown to everybody who looks at the group.', { maxlength: 300 });
  const ends = choice('Ends', ENDS);
  ask({
    title: `Pause ${group.name}`,
    fields: [reason.field, ends.field],
    plan: () => ({
      sentence: 'The group is still watched and shown, but no server is changed: if the master dies, it is not replaced.',
      verb: 'Pause',
      act: async () => {
        await send('POST', within(group.name, 'pause'), { reason: reason.value() || null, until_at: until(ends.value()) });
        return { sentence: 'The group is paused.' };
      },
    }),
  });
}

export function openResume({ name }) {
  ask({
    title: `Resume ${name}`,
    plan: async () => {
      const { group } = await get(within(name));
      return {
        sentence: 'Failovers are enabled again. A master that you promoted meanwhile is adopted if it is the only one, and has the data.',
        warnings: [sentence(group), ...secondMasters(group)],
        verb: 'Resume',
        act: async () => {
          await send('POST', within(name, 'resume'));
          return { sentence: 'The group is resumed.' };
        },
      };
    },
  });
}

/** A warning for each server that is a master beside the recorded one. Resuming does not choose between them. */
function secondMasters({ master, instances, diagnosis }) {
  const masters = instances.filter(({ state, role }) => state === 'up' && role === 'master').map(({ addr }) => addr);
  if (!masters.includes(master) || diagnosis.name === 'MasterRestartedEmpty') return [];
  const warning = (addr) =>
    `${addr} is a master too, but ${master} stays the master, and writes that only ${addr} has can be lost. ` +
    `To keep ${addr} instead, first make ${master} its replica.`;
  return masters.filter((addr) => addr !== master).map(warning);
}

export function openRule(group, { addr, rule }) {
  const others = Object.keys(RULES).filter((name) => name !== '' || rule);
  const wanted = choice('Rule', others.map((name) => [name, spaced(name) || 'no rule']), rule);
  const ends = choice('Ends', ENDS);
  const path = within(group.name, 'rules', addr);
  ask({
    title: `Rule for ${addr}`,
    fields: [wanted.field, ends.field],
    plan: () => ({
      sentence: RULES[wanted.value()],
      verb: wanted.value() ? 'Set the rule' : 'Remove the rule',
      act: async () => {
        if (wanted.value()) {
          await send('PUT', path, { rule: wanted.value(), expires_at: until(ends.value()) });
          return { sentence: RULES[wanted.value()] };
        }
        const { instances } = (await send('DELETE', path)).group;
        const left = instances.find((instance) => instance.addr === addr)?.rule;
        return { sentence: left ? `The rule of the configuration file applies. ${RULES[left]}` : RULES[''] };
      },
    }),
  });
}

export function openForget(group, { addr }) {
  ask({
    title: `Forget ${addr}`,
    plan: () => ({
      sentence: 'The replica is no longer shown or waited for. If it comes back and follows the master, it is found again.',
      verb: 'Forget',
      act: async () => {
        await send('DELETE', within(group.name, 'replicas', addr));
        return { sentence: `${addr} is forgotten.` };
      },
    }),
  });
}

function until(minutes) {
  return minutes ? new Date(now() + minutes * MINUTE_MS).toISOString() : null;
}
