// A new group, by the address of its master.

import { send } from './api.js';
import { ask, text } from './dialog.js';

export function open() {
  const master = text('Master', 'For example 10.0.0.1:6379', { required: true, placeholder: 'host:port' });
  ask({
    title: 'Add a master',
    fields: [master.field],
    plan: () => ({
      sentence: 'The master and its replicas are monitored, and the master is replaced when it dies.',
      verb: 'Add',
      act: async () => {
        const said = await send('POST', `master?${new URLSearchParams({ masters: master.value() })}`);
        // What would make its first failover fail, a line for each.
        return { sentence: `${master.value()} is watched.`, warnings: said.split('\n').filter(Boolean) };
      },
    }),
  });
}
