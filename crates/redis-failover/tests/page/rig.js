// Real servers, the program, and a browser. Everything is a child of this process, on loopback, and ends with `close`.

import { spawn, execFileSync } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { chromium } from 'playwright-core';

export const PATIENCE_MS = 15_000;
/** Below the ports that the kernel picks for outgoing connections, and above those of the other tests. */
const [FIRST_PORT, LAST_PORT] = [32_000, 32_767];

/** Waits for a condition, and names it if the wait times out. */
export async function until(what, holds, limitMs = PATIENCE_MS) {
  const end = Date.now() + limitMs;
  for (;;) {
    const value = await holds();
    if (value) return value;
    if (Date.now() > end) throw new Error(`not within ${limitMs} ms: ${what}`);
    await sleep(10);
  }
}

export class Rig {
  #children = new Set();
  #dir = null;
  #port = FIRST_PORT + Math.floor(Math.random() * (LAST_PORT - FIRST_PORT));

  async open() {
    this.#dir = await mkdtemp(join(tmpdir(), 'redis-failover-page-'));
    return this;
  }

  /** Ends all windows and programs, so that they do not slow down the next test. The browser stays. */
  async clear() {
    await Promise.all(this.browser?.contexts().map((context) => context.close()) ?? []);
    await Promise.all([...this.#children].map((child) => end(child)));
  }

  async close() {
    await this.clear();
    await this.browser?.close();
    await rm(this.#dir, { recursive: true, force: true, maxRetries: 5 });
  }

  path(name) {
    return join(this.#dir, name);
  }

  start(command, args, options = {}) {
    // The kernel kills the child when this process ends, for any reason.
    const all = { cwd: this.#dir, stdio: ['ignore', 'pipe', 'pipe'], ...options };
    const child = spawn('setpriv', ['--pdeathsig', 'KILL', '--', command, ...args], all);
    child.log = '';
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text) => (child.log = (child.log + text).slice(-100_000)));
    }
    child.on('error', (error) => (child.log += error.message));
    child.hasEnded = false;
    child.ended = new Promise((resolve) => child.once('close', () => resolve((child.hasEnded = true))));
    this.#children.add(child);
    child.ended.then(() => this.#children.delete(child));
    return child;
  }

  /** A free port, a different one each time. */
  async freePort() {
    for (;;) {
      this.#port = this.#port < LAST_PORT ? this.#port + 1 : FIRST_PORT;
      const port = this.#port;
      const probe = createServer();
      const isFree = await new Promise((resolve) => {
        probe.once('error', () => resolve(false)).listen(port, '127.0.0.1', () => resolve(true));
      });
      if (!isFree) continue;
      await new Promise((resolve) => probe.close(resolve));
      return port;
    }
  }

  /** A Redis server. If another process takes the port meanwhile, another port is used. */
  async redis(...options) {
    for (;;) {
      const server = await this.redisAt(await this.freePort(), ...options);
      if (server) return server;
    }
  }

  async redisAt(port, ...options) {
    const quick = ['--save', '', '--appendonly', 'no', '--repl-diskless-sync-delay', '0'];
    const child = this.start('redis-server', ['--bind', '127.0.0.1', '--port', port, ...quick, ...options].map(String));
    // The server logs this when it has the port, and exits if the port is taken.
    await until(`a Redis server on ${port}`, () => child.hasEnded || child.log.includes('Ready to accept connections'));
    return child.hasEnded ? null : { port, addr: `127.0.0.1:${port}`, kill: () => end(child) };
  }

  /** Servers of many groups that only answer; see `crowd.js`. */
  async crowd(groups, port) {
    const child = this.start(process.execPath, [fileURLToPath(new URL('crowd.js', import.meta.url)), groups, port]);
    await until('the servers listen', () => child.hasEnded || child.log.includes('all listen'));
    if (child.hasEnded) throw new Error(child.log);
  }

  /** A master with replicas that are in step. */
  async group(replicas, ...options) {
    const master = await this.redis(...options);
    const follow = () => this.redis('--replicaof', '127.0.0.1', master.port, ...options);
    const all = await Promise.all(Array.from({ length: replicas }, follow));
    const online = async () => (await ask(master.port, 'INFO replication')).match(/state=online/g)?.length === replicas;
    await until('the replicas are online', online);
    return { master, replicas: all };
  }

  /** The program; `addr` is where it serves the page. */
  async program(args, addr = '127.0.0.1:0') {
    const child = this.start(program(), [`-addr=${addr}`, ...args]);
    const listening = () => {
      if (child.hasEnded) throw new Error(`the program ended:\n${child.log}`);
      return child.log.match(/listening on (\S+)/)?.[1];
    };
    const listens = await until('the program listens', listening);
    return { addr: listens, url: `http://${listens}/`, child, kill: () => end(child) };
  }

  /** A browser window without any stored state. */
  async window(options = {}) {
    this.browser ??= await chromium.launch({
      executablePath: execFileSync('sh', ['-c', 'command -v chromium'], { encoding: 'utf8' }).trim(),
      // The browser must not contact any other host.
      args: ['background-networking', 'component-update', 'gpu', 'quic', 'sync'].map((what) => `--disable-${what}`),
    });
    const context = await this.browser.newContext(options);
    const page = await context.newPage();
    page.setDefaultTimeout(PATIENCE_MS);
    page.faults = [];
    page.on('pageerror', (error) => page.faults.push(String(error)));
    return page;
  }
}

export async function api(node, path, options) {
  const response = await fetch(new URL(path, node.url), options);
  return response.json();
}

/** The reply of a Redis server; nothing if there is no server. */
export function ask(port, command) {
  return new Promise((resolve) => {
    const socket = connect(port, '127.0.0.1');
    let answer = '';
    socket.setEncoding('utf8').setTimeout(1_000, () => socket.destroy());
    socket.on('connect', () => socket.write(`${command}\r\nQUIT\r\n`));
    socket.on('data', (text) => (answer += text));
    socket.on('error', () => {});
    socket.on('close', () => resolve(answer));
  });
}

/** The program that was built from this tree. */
function program() {
  const metadata = execFileSync('cargo', ['metadata', '--format-version=1', '--no-deps'], { maxBuffer: 1 << 26 });
  return join(JSON.parse(metadata).target_directory, 'debug/redis-failover');
}

async function end(child) {
  if (!child.hasEnded) child.kill('SIGKILL');
  await child.ended;
}
