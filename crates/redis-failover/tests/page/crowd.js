// Fake servers that only answer probes, so that a thousand groups fit on a small machine. Masters are 127.1.x.y, the only
// replica of each is 127.2.x.y, and all share one port. They report consistent idle groups. They run as a separate process,
// `node crowd.js GROUPS PORT`, until it is killed.

import { createServer } from 'node:net';
import { fileURLToPath } from 'node:url';

const OFFSET = 1000;

/** The addresses of the masters. */
export function masters(groups, port) {
  return Array.from({ length: groups }, (_, group) => `${host(1, group)}:${port}`);
}

function host(net, group) {
  return `127.${net}.${Math.floor(group / 250)}.${(group % 250) + 1}`;
}

function serve(host, port, fake) {
  const server = createServer((socket) => {
    let input = '';
    socket.setEncoding('latin1').setNoDelay(true);
    socket.on('error', () => {});
    socket.on('data', (text) => {
      input += text;
      let replies = '';
      for (let request = parse(input); request; request = parse(input)) {
        input = input.slice(request.length);
        replies += reply(request.words, port, fake);
      }
      socket.write(replies, 'latin1');
    });
  });
  return new Promise((resolve, reject) => server.once('error', reject).listen(port, host, resolve));
}

/** One whole request, an array of bulk strings; `null` while it is incomplete. */
function parse(input) {
  const lines = input.split('\r\n');
  const count = Number(lines[0].slice(1));
  if (!lines[0] || lines.length < 2 * count + 2) return null;
  const length = lines.slice(0, 2 * count + 1).join('\r\n').length + 2;
  return { words: lines.slice(1, 2 * count + 1).filter((_, at) => at % 2 === 1), length };
}

function reply([name, first = ''], port, fake) {
  switch (name.toUpperCase()) {
    case 'PING':
      return '+PONG\r\n';
    case 'INFO':
      return bulk(info(port, fake));
    case 'HELLO':
      return '-NOPROTO unsupported protocol version\r\n';
    case 'DBSIZE':
    case 'PUBLISH':
      return ':1\r\n';
    case 'CLIENT':
      return first.toLowerCase() === 'id' ? ':1\r\n' : '+OK\r\n';
    case 'CONFIG':
      return first.toLowerCase() === 'get' ? '*0\r\n' : '+OK\r\n';
    case 'SUBSCRIBE':
      return `*3\r\n${bulk('subscribe')}${bulk(first)}:1\r\n`;
    default:
      return '-ERR unknown command\r\n';
  }
}

function info(port, { id, master, replica }) {
  const server = {
    redis_version: '7.0.15',
    redis_mode: 'standalone',
    process_id: id + 1,
    run_id: hex(id + 1),
    tcp_port: port,
    uptime_in_seconds: 1000,
  };
  const role = master
    ? {
        role: 'slave',
        master_host: master,
        master_port: port,
        master_link_status: 'up',
        master_last_io_seconds_ago: 1,
        master_sync_in_progress: 0,
        slave_read_repl_offset: OFFSET,
        slave_repl_offset: OFFSET,
        slave_priority: 100,
        slave_read_only: 1,
        connected_slaves: 0,
      }
    : { role: 'master', connected_slaves: 1, slave0: `ip=${replica},port=${port},state=online,offset=${OFFSET},lag=0` };
  const history = {
    master_failover_state: 'no-failover',
    master_replid: hex((id >> 1) + 1),
    master_replid2: '0'.repeat(40),
    master_repl_offset: OFFSET,
    second_repl_offset: -1,
    repl_backlog_active: 1,
    repl_backlog_size: 1_048_576,
    repl_backlog_first_byte_offset: 1,
    repl_backlog_histlen: OFFSET,
  };
  const keys = { db0: 'keys=1,expires=0,avg_ttl=0' };
  const sections = { Server: server, Persistence: { loading: 0 }, Replication: { ...role, ...history }, Keyspace: keys };
  const lines = Object.entries(sections).flatMap(([name, fields]) => [
    `# ${name}`,
    ...Object.entries(fields).map(([field, value]) => `${field}:${value}`),
    '',
  ]);
  return lines.join('\r\n');
}

function hex(number) {
  return number.toString(16).padStart(40, '0');
}

function bulk(text) {
  return `$${text.length}\r\n${text}\r\n`;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const [groups, port] = process.argv.slice(2).map(Number);
  const pairs = Array.from({ length: groups }, (_, group) => [host(1, group), host(2, group)]);
  await Promise.all(
    pairs.flatMap(([master, replica], group) => [
      serve(master, port, { id: 2 * group, replica }),
      serve(replica, port, { id: 2 * group + 1, master }),
    ]),
  );
  console.log('all listen');
}
