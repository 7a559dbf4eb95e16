const { createClient, createSentinel } = require('redis');
const { TIMEOUT_MS, group, run, servers } = require('./attempts');

// The time-out also closes idle connections. The pings prevent that.
const options = { pingInterval: TIMEOUT_MS / 2, socket: { socketTimeout: TIMEOUT_MS } };

function make() {
  if (!group) {
    // By default it does not connect again after a time-out.
    const socket = { ...options.socket, ...servers[0], reconnectStrategy: 100 };
    return createClient({ ...options, socket });
  }
  const nodes = { sentinelRootNodes: servers, nodeClientOptions: options };
  return createSentinel({ name: group, ...nodes, replicaPoolSize: 1 });
}

async function main() {
  const client = make();
  client.on('error', () => {}); // Each write reports its own error.
  await client.connect();
  await run(
    () => (group ? client.get('role') : '-'),
    (number) => client.sAdd('node-redis', String(number)),
  );
}

main();
