const Redis = require('ioredis');
const { TIMEOUT_MS, group, run, servers } = require('./attempts');

function connect(options) {
  const client = new Redis({ socketTimeout: TIMEOUT_MS, ...options });
  client.on('error', () => {}); // Each write reports its own error.
  return client;
}

const sentinel = { sentinels: servers, name: group, failoverDetector: true };
const master = connect(group ? sentinel : servers[0]);

async function readRole() {
  if (!group) return '-';
  const replica = connect({ ...sentinel, role: 'slave' });
  const role = await replica.get('role');
  replica.disconnect();
  return role;
}

run(readRole, (number) => master.sadd('ioredis', number));
