// The page in a real browser, with a real node and real servers.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { masters } from './crowd.js';
import { Rig, api, ask, until } from './rig.js';

/** A name that would run as markup if it were not escaped. */
const NASTY = `<script>document.title='taken'</script>"'><img src=x onerror="document.title='taken'">`;
const GROUPS = 1_000;
const QUICK = ['-check_interval=100', '-max_down_time=1'];

let rig;
before(async () => (rig = await new Rig().open()));
afterEach(() => rig.clear());
after(() => rig.close());

/** A node that guards these groups, `{ name: group }`, and knows their servers. */
async function guard(groups, ...flags) {
  const file = rig.path(`${Object.keys(groups)[0].replace(/\W/g, '')}.toml`);
  const text = Object.entries(groups).map(([name, { master }]) => `[[group]]\nname = ${JSON.stringify(name)}\nmaster = "${master.addr}"\n`);
  await writeFile(file, text.join('\n'));
  const node = await rig.program([`-config=${file}`, ...QUICK, ...flags]);
  const isReady = ({ successor, severity }) => successor && severity === 'ok';
  const countReady = async () => (await api(node, 'v1/groups')).groups.filter(isReady).length;
  await until('the node knows all servers', async () => (await countReady()) === Object.keys(groups).length);
  return node;
}

const row = (page, name) => page.locator('.groups li').filter({ has: page.getByText(name, { exact: true }) });
const dialog = (page) => page.getByRole('dialog');
/** Waits until the page has drawn what it knows. */
const frames = (page) => page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
const masterOf = async (node, name) => (await api(node, `v1/groups/${encodeURIComponent(name)}`)).group.master;

test('the scripts use no name that is not defined', () => {
  const cwd = import.meta.dirname;
  const lint = spawnSync(join(cwd, 'node_modules/.bin/oxlint'), [join(cwd, '../../src/http/page')], { cwd, encoding: 'utf8' });
  assert.equal(lint.status, 0, lint.error ?? lint.stdout + lint.stderr);
});

test('every view is shown, and an error in one does not stop the header and the title', async () => {
  const node = await guard({ shop: await rig.group(1) });
  const page = await rig.window();
  const hook = { name: 'pager', delivered: 1, failed: 0, queued: 0, last_at: new Date().toISOString(), last_error: null };
  await page.route('**/v1/hooks', (route) => route.fulfill({ json: { hooks: [hook] } }));
  const views = { '': 'The group is healthy', 'groups/shop': 'would take over now', history: 'Nothing was done yet.', nodes: '1 delivered' };
  for (const [path, words] of Object.entries(views)) {
    await page.goto(`${node.url}#/${path}`);
    await page.getByText(words).waitFor();
  }
  await page.getByText('serves this page').waitFor();
  assert.deepEqual(page.faults, []);

  await page.evaluate(async () => {
    (await import('./page/nodes.js')).Nodes.prototype.update = () => {
      throw new Error('the view is broken');
    };
  });
  await node.kill();
  await page.getByRole('alert').getByText(node.addr).waitFor();
  assert.match(await page.title(), /^No answer/);
});

test('a new master is shown within a second', async () => {
  const groups = { shop: await rig.group(2), carts: await rig.group(2), queue: await rig.group(2) };
  const node = await guard(groups);
  const page = await rig.window();
  await page.goto(node.url);
  await page.getByRole('heading', { name: 'All 3 groups are healthy' }).waitFor();
  const first = page.locator('.server .addr').first();
  const isShown = (addrs) => addrs.some((addr) => document.querySelector('.server .addr')?.textContent.startsWith(addr));
  let took = Infinity;
  let replaced;
  // On a busy machine one failover may be slow, so try several groups.
  for (const [name, { master, replicas }] of Object.entries(groups)) {
    if (took < 1_000) break;
    await page.goto(`${node.url}#/groups/${name}`);
    await first.getByText(master.addr).waitFor();
    const killedAt = Date.now();
    await master.kill();
    await page.waitForFunction(isShown, replicas.map(({ addr }) => addr), { polling: 'raf' });
    took = Date.now() - killedAt;
    replaced = name;
    console.log(`  the new master was shown ${took} ms after the kill`);
  }
  assert.ok(took < 1_000, `${took} ms`);
  await first.getByText(await masterOf(node, replaced)).waitFor();
  // The timeline matches the record.
  const { history } = await api(node, `v1/history?group=${replaced}&limit=1`);
  const promoted = history[0].steps.find((step) => step.name === 'promoted');
  await page.getByRole('row', { name: `${promoted.at_ms.toFixed(3)} promoted` }).waitFor();
  // The group is now first in the list, because its old master is down.
  await page.keyboard.press('Escape');
  await page.locator('.groups li').first().getByText('one replica down').waitFor();
  assert.deepEqual(page.faults, []);
});

test('the timeline of a slow change of master is open while it runs, and afterwards', async () => {
  const { master, replicas } = await rig.group(1);
  const node = await guard({ slow: { master } }, '-max_down_time=60');
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/slow`);
  await page.getByRole('button', { name: 'Switch over…' }).waitFor();
  // The replica still answers, but cannot catch up with this write.
  await ask(replicas[0].port, 'CLIENT PAUSE 60000 WRITE');
  await ask(master.port, 'SET late 1');
  const done = api(node, 'v1/groups/slow/switchover', { method: 'POST', body: JSON.stringify({ timeout_ms: 60_000 }) });
  await page.locator('.history details[open]').getByText('running').waitFor();
  await ask(replicas[0].port, 'CLIENT UNPAUSE');
  await done;
  await page.getByRole('rowheader', { name: 'promoted' }).waitFor();
  assert.deepEqual(page.faults, []);
});

test('an answer that comes late does not bring back the old master', async () => {
  const { master, replicas } = await rig.group(1);
  const node = await guard({ late: { master } });
  const page = await rig.window();
  // The first answers about the group and its history are held back. Later ones about the group would hide a mistake.
  await page.addInitScript(() => {
    const [realFetch, held] = [fetch, (window.held = new Map())];
    window.fetch = async (url, options) => {
      const about = /history|groups\/late$/.exec(url)?.[0];
      const response = await realFetch(url, options);
      if (!about || (about === 'history' && held.has(about))) return response;
      const copy = new Response(await response.text(), response);
      return new Promise((resolve) => held.has(about) || held.set(about, () => resolve(copy)));
    };
  });
  await page.goto(`${node.url}#/groups/late`);
  await page.waitForFunction(() => window.held.size === 2);
  await master.kill();
  await page.locator('.history').getByText('done, writable again').waitFor();
  await page.evaluate(() => window.held.forEach((release) => release()));
  await frames(page);
  assert.ok((await page.locator('.server .addr').first().textContent()).startsWith(replicas[0].addr), 'the master');
  assert.ok(await page.locator('.history').isVisible(), 'the history');
  assert.deepEqual(page.faults, []);
});

test('the result of a switchover names a replica that gets no link', async () => {
  const { master, replicas } = await rig.group(2);
  const node = await guard({ cache: { master } });
  await ask(replicas[1].port, 'CONFIG SET replica-priority 0');
  await ask(replicas[1].port, 'ACL SETUSER default -replicaof -slaveof');
  const page = await rig.window();
  await page.goto(node.url);
  await row(page, 'cache').getByRole('link').click();
  await page.getByRole('button', { name: 'Switch over…' }).click();
  await dialog(page).getByRole('button', { name: `Switch over to ${replicas[0].addr}` }).click();
  await dialog(page).getByText(`${replicas[1].addr} has no link to the new master yet`).waitFor();
  assert.equal(await masterOf(node, 'cache'), replicas[0].addr);
});

test('a reason that also says why nothing is done is shown once', async () => {
  const { master, replicas } = await rig.group(1);
  await ask(master.port, 'SET kept 1');
  const node = await guard({ cache: { master } });
  await replicas[0].kill();
  await master.kill();
  await rig.redisAt(master.port);
  const words = 'which may have its data';
  await until('the node waits', async () => (await api(node, 'v1/groups/cache')).group.diagnosis.not_acting_because?.includes(words));
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/cache`);
  const shown = await page.getByText(words).first().textContent();
  assert.equal(shown.split(words).length, 2, shown);
});

test('a plan is not carried out if the master changed before it was confirmed', async () => {
  const { master, replicas } = await rig.group(2);
  const node = await guard({ cache: { master } });
  const page = await rig.window();
  await page.goto(node.url);
  await until('both can take over', async () =>
    (await api(node, 'v1/groups/cache')).group.instances.filter(({ eligible }) => eligible).length === 2);
  await row(page, 'cache').getByRole('link').click();
  await page.getByRole('button', { name: 'Switch over…' }).click();
  const act = dialog(page).getByRole('button', { name: 'Switch over to' });
  const planned = await act.textContent();
  const to = replicas.find(({ addr }) => !planned.endsWith(addr)).addr;
  await api(node, 'v1/groups/cache/switchover', { method: 'POST', body: JSON.stringify({ to }) });
  await act.click();
  await dialog(page).getByText('Nothing was changed').waitFor();
  assert.equal(await masterOf(node, 'cache'), to);
});

test('a switchover keeps the replica that was shown, if it is still fit', async () => {
  const { master, replicas } = await rig.group(2);
  const node = await guard({ cache: { master } });
  const prefer = async ({ port, addr }, priority) => {
    await ask(port, `CONFIG SET replica-priority ${priority}`);
    await until('it is the best', async () => (await api(node, 'v1/groups/cache')).group.successor === addr);
  };
  await prefer(replicas[0], 2);
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/cache`);
  await page.getByRole('button', { name: 'Switch over…' }).click();
  const act = dialog(page).getByRole('button', { name: `Switch over to ${replicas[0].addr}` });
  await act.waitFor();
  await prefer(replicas[1], 1);
  await act.click();
  await dialog(page).getByText(`Done: ${replicas[0].addr} is the master`).waitFor();
});

test('a failover asks again if its replica lost the link, but not if only amounts changed', async () => {
  const { master, replicas } = await rig.group(1);
  const [{ port, addr }] = replicas;
  const node = await guard({ cache: { master } });
  const page = await rig.window();
  const amounts = ['900 ms and 1 key', '1.2 s and 20 keys', '2 min and 300 keys'];
  await page.route('**/failover', async (route) => {
    const response = await route.fetch();
    const json = await response.json();
    if (json.dry_run) json.warnings.push(`${addr} is ${amounts.shift()} behind`);
    await route.fulfill({ response, json });
  });
  await page.goto(`${node.url}#/groups/cache`);
  await page.getByRole('button', { name: 'Fail over…' }).click();
  await dialog(page).getByRole('checkbox').check();
  const act = dialog(page).getByRole('button', { name: `Fail over to ${addr}` });
  await act.waitFor();
  await ask(port, 'CONFIG SET masterauth wrong\r\nCLIENT KILL TYPE master');
  await page.locator('.servers').getByText('link down').waitFor();
  await act.click();
  await dialog(page).getByText(`${addr} has no link to ${master.addr}`).waitFor();
  assert.equal(await masterOf(node, 'cache'), master.addr);
  await act.click();
  await dialog(page).getByText(`Done: ${addr} is the master`).waitFor();
  assert.deepEqual(page.faults, []);
});

test('a failed change does not claim to know the master', async () => {
  const node = await guard({ cache: await rig.group(1) });
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/cache`);
  await page.getByRole('button', { name: 'Switch over…' }).click();
  const act = dialog(page).getByRole('button', { name: 'Switch over to' });
  await act.waitFor();
  const json = { outcome: 'failed', reason: 'both are replicas' };
  await page.route('**/switchover', (route) => (route.request().postDataJSON().dry_run ? route.fallback() : route.fulfill({ json })));
  await act.click();
  await dialog(page).getByText('The change failed. Check in the history').waitFor();
  await dialog(page).getByText('both are replicas').waitFor();
});

test('a change that was sent cannot be cancelled, and a closed dialog comes back if a proxy gives up', async () => {
  const node = await guard({ cache: await rig.group(1) });
  const page = await rig.window();
  let sent;
  await page.route('**/pause', (route) => (sent = route));
  await page.goto(`${node.url}#/groups/cache`);
  await page.getByRole('button', { name: 'Pause…' }).click();
  await dialog(page).getByRole('button', { name: 'Pause' }).click();
  await until('the request is sent', () => sent);
  assert.deepEqual(await dialog(page).getByRole('button').allTextContents(), ['Close', 'Pause …']);
  await dialog(page).getByRole('button', { name: 'Close' }).click();
  await page.locator('dialog').waitFor({ state: 'detached' });
  await sent.fulfill({ status: 504, body: '<h1>Gateway Time-out</h1>' });
  await dialog(page).getByText('The change may have happened').waitFor();
});

test('a dry run ends if the node hangs or is dead, and is not taken for a change', async () => {
  const node = await guard({ cache: await rig.group(1) });
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/cache`);
  const button = page.getByRole('button', { name: 'Switch over…' });
  await button.waitFor();
  for (const stop of [() => node.child.kill('SIGSTOP'), node.kill]) {
    await stop();
    await button.click();
    assert.equal(await dialog(page).locator('.refused').textContent(), 'The node does not answer.');
    await dialog(page).getByRole('button', { name: 'Cancel' }).click();
  }
});

test('a switchover by mouse, and one by keyboard alone', async () => {
  const { master, replicas } = await rig.group(1);
  const node = await guard({ cache: { master } });
  const page = await rig.window();
  await page.goto(node.url);

  await row(page, 'cache').getByRole('link').click();
  await page.getByText(`${replicas[0].addr} would take over.`).waitFor();
  await page.getByRole('button', { name: 'Switch over…' }).click();
  await dialog(page).getByText(`writes on ${master.addr} are paused`).waitFor();
  assert.equal(await masterOf(node, 'cache'), master.addr, 'the plan changes nothing');
  await dialog(page).getByRole('button', { name: `Switch over to ${replicas[0].addr}` }).click();
  await dialog(page).getByText(`Done: ${replicas[0].addr} is the master`).waitFor();
  assert.equal(await masterOf(node, 'cache'), replicas[0].addr);
  await dialog(page).getByRole('button', { name: 'Close' }).click();

  const press = async (...keys) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  const focused = (locator) => locator.evaluate((node) => node === document.activeElement);
  // Until the old master is a replica that could take over again.
  await page.getByText(`${master.addr} would take over.`).waitFor();
  await press('Escape', '/');
  // The list is shown by a later event, which further keys could overtake.
  await until('the search has the focus', () => focused(page.getByRole('searchbox')));
  await page.keyboard.type('cac');
  assert.equal(await page.getByRole('searchbox').inputValue(), 'cac');
  await press('ArrowDown', 'Enter');
  const button = page.getByRole('button', { name: 'Switch over…' });
  await button.waitFor();
  await until('the button has the focus', async () => (await focused(button)) || (await press('Tab')));
  await press('Enter');
  const act = dialog(page).getByRole('button', { name: `Switch over to ${master.addr}` });
  await act.waitFor();
  await until('the button has the focus', async () => (await focused(act)) || (await press('Tab')));
  await press('Enter');
  await dialog(page).getByText(`Done: ${master.addr} is the master`).waitFor();
  await press('Enter');
  await dialog(page).waitFor({ state: 'detached' });
  assert.equal(await masterOf(node, 'cache'), master.addr);
  await page.locator('.history details[open]').getByText(`${replicas[0].addr} → ${master.addr}`).waitFor();
  assert.equal(await page.locator('.history details[open]').count(), 1, 'only the newest change is open');
  assert.deepEqual(page.faults, []);
});

test('resuming shows why the group is paused', async () => {
  const node = await guard({ theirs: await rig.group(1) });
  await api(node, 'v1/groups/theirs/pause', { method: 'POST', body: JSON.stringify({ reason: 'Sentinels act on it' }) });
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/theirs`);
  await page.getByRole('button', { name: 'Resume…' }).click();
  await dialog(page).getByText('Sentinels act on it').waitFor();
  assert.deepEqual(page.faults, []);
});

test('removing a rule says that the configuration file still has one', async () => {
  const { master, replicas } = await rig.group(1);
  const file = rig.path('configured.toml');
  const instance = `[[group.instance]]\naddr = "${replicas[0].addr}"\nrule = "never"\n`;
  await writeFile(file, `[[group]]\nname = "configured"\nmaster = "${master.addr}"\n${instance}`);
  const node = await rig.program([`-config=${file}`, ...QUICK]);
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/configured`);
  await page.getByRole('button', { name: `Rule for ${replicas[0].addr}` }).click();
  await dialog(page).getByRole('combobox').first().selectOption('');
  await dialog(page).getByRole('button', { name: 'Remove the rule' }).click();
  await dialog(page).getByText('The rule of the configuration file applies. It is never promoted').waitFor();
  assert.deepEqual(page.faults, []);
});

test('resuming warns of a second master, also of one that appears while the dialog is open', async () => {
  const group = await rig.group(1);
  const node = await guard({ twice: group });
  await api(node, 'v1/groups/twice/pause', { method: 'POST' });
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/twice`);
  await page.getByRole('button', { name: 'Resume…' }).click();
  const act = dialog(page).getByRole('button', { name: 'Resume' });
  await act.waitFor();
  await ask(group.replicas[0].port, 'REPLICAOF NO ONE');
  await page.locator('.servers').getByText('is a master too').waitFor();
  await act.dblclick({ delay: 100 });
  await dialog(page).getByText(`To keep ${group.replicas[0].addr} instead, first make ${group.master.addr} its replica.`).waitFor();
  assert.equal((await api(node, 'v1/groups/twice')).group.status, 'paused');
  assert.deepEqual(page.faults, []);
});

test('the history shows what a demotion lost without being opened, and no change of master', async () => {
  const group = await rig.group(1);
  const [{ port, addr }] = group.replicas;
  const node = await guard({ stray: group });
  await api(node, 'v1/groups/stray/pause', { method: 'POST' });
  await ask(port, 'REPLICAOF NO ONE');
  await until('the second master is seen', async () => (await api(node, 'v1/groups/stray')).group.diagnosis.name === 'TwoMasters');
  await ask(port, 'SET only here');
  await api(node, 'v1/groups/stray/resume', { method: 'POST' });
  // A change by hand is undone after ten seconds.
  await until('it is demoted', async () => (await api(node, 'v1/history')).history.length > 0, 30_000);
  const page = await rig.window();
  await page.goto(`${node.url}#/groups/stray`);
  const line = page.locator('.history summary').filter({ hasText: 'demotion' });
  await line.getByText(/^done, \d+ bytes possibly lost$/).waitFor();
  assert.ok(await line.locator('.mark.warning').isVisible(), 'the mark');
  assert.ok((await line.locator('.change').textContent()).startsWith(`${addr} `), 'the server');
  assert.doesNotMatch(await line.textContent(), /→/);
  assert.deepEqual(page.faults, []);
});

test('a pause and its end, and texts that stay texts', async () => {
  const name = `<img"'src=x>&amp;`;
  const node = await guard({ [name]: await rig.group(1) });
  const page = await rig.window();
  await page.goto(node.url);
  await row(page, name).getByRole('link').click();
  await page.getByRole('heading', { name }).waitFor();

  await page.getByRole('button', { name: 'Pause…' }).click();
  await dialog(page).getByLabel('Reason').fill(NASTY);
  await dialog(page).getByRole('button', { name: 'Pause', exact: true }).click();
  await dialog(page).getByText('The group is paused.').waitFor();
  await page.locator('.verdict').getByText(NASTY).waitFor();
  await page.keyboard.press('Escape');
  await page.locator('main:focus').waitFor();
  assert.equal((await api(node, 'v1/groups')).groups[0].status, 'paused');

  await page.getByRole('button', { name: 'Resume…' }).click();
  await dialog(page).getByRole('button', { name: 'Resume', exact: true }).click();
  await dialog(page).getByText('The group is resumed.').waitFor();
  await page.keyboard.press('Escape');
  await page.locator('.verdict').getByText('healthy').waitFor();

  // The node's error for a wrong address contains that address.
  await page.goto(`${node.url}#/groups/${encodeURIComponent(NASTY)}`);
  await page.getByText(`There is no group ${NASTY}`).waitFor();
  assert.equal(await page.locator('main script, main img, main b').count(), 0);
  assert.doesNotMatch(await page.title(), /^taken/);
  assert.deepEqual(page.faults, []);
});

test('the browser asks for a login where it is needed', async () => {
  const { master, replicas } = await rig.group(1);
  const tokens = rig.path('tokens');
  await writeFile(tokens, 'alice t0ken-a\n');
  const node = await rig.program([`-masters=${master.addr}`, `-operate_tokens_file=${tokens}`, ...QUICK]);
  await until('the node knows all servers', async () => (await api(node, 'v1/groups')).groups[0]?.successor);
  // Reading needs no token, so the browser is asked for one at the first change. Here it answers
  // automatically.
  const page = await rig.window({ httpCredentials: { username: 'alice', password: 't0ken-a' } });
  await page.goto(node.url);
  await row(page, master.addr).getByRole('link').click();
  await page.getByRole('button', { name: 'Switch over…' }).click();
  await dialog(page).getByRole('button', { name: `Switch over to ${replicas[0].addr}` }).click();
  await dialog(page).getByText(`Done: ${replicas[0].addr} is the master`).waitFor();
  const { history } = await api(node, 'v1/history');
  assert.match(history[0].reason, /by alice$/);
  assert.deepEqual(page.faults, []);
});

test('a login that may only read, or is revoked, is told what to do', async () => {
  const { master } = await rig.group(1);
  const tokens = rig.path('readers');
  await writeFile(tokens, 'wall t0ken-w\n');
  const node = await rig.program([`-masters=${master.addr}`, `-read_tokens_file=${tokens}`, ...QUICK]);
  const page = await rig.window({ httpCredentials: { username: 'wall', password: 't0ken-w' } });
  await page.goto(`${node.url}#/groups/${master.addr}`);
  await page.getByRole('button', { name: 'Fail over…' }).click();
  await dialog(page).getByText('To log in as someone else').waitFor();
  await writeFile(tokens, 'other t0ken-other\n');
  await page.locator('.notice').getByText(/has sent no data .* Reason: .*\. Reload the page to log in again\. What/).waitFor();
});

test('a node that dies is said to be lost, and is back by itself', async () => {
  const group = await rig.group(1);
  const node = await guard({ queue: group });
  const page = await rig.window();
  await page.goto(node.url);
  await row(page, 'queue').waitFor();
  await node.kill();
  await page.getByRole('alert').getByText(`${node.addr} has not answered`).waitFor();
  assert.ok(await row(page, 'queue').isVisible(), 'what was known is still shown');

  await rig.program([`-masters=${group.master.addr}`, ...QUICK], node.addr);
  await row(page, group.master.addr).waitFor();
  await page.getByRole('alert').getByText('has not answered').waitFor({ state: 'detached' });
  assert.deepEqual(page.faults, []);
});

test('a tab that was hidden says that its data is old, also when it is scrolled', async () => {
  const node = await guard({ queue: await rig.group(1) });
  const page = await rig.window({ viewport: { width: 390, height: 400 } });
  const hide = (value) => {
    Object.defineProperty(document, 'hidden', { value, configurable: true });
    document.dispatchEvent(new Event('visibilitychange'));
  };
  await page.goto(`${node.url}#/groups/queue`);
  await page.getByRole('button', { name: 'Examine now' }).scrollIntoViewIfNeeded();
  await page.evaluate(hide, true);
  assert.match(await page.title(), /^Not updated/);
  node.child.kill('SIGSTOP');
  await page.evaluate(hide, false);
  const notice = page.locator('.notice');
  assert.match(await notice.textContent(), /What you see is from/);
  assert.ok((await notice.boundingBox()).y >= 0, 'the notice is in view');
  node.child.kill('SIGCONT');
  await notice.waitFor({ state: 'detached' });
  assert.equal(await page.title(), 'queue · redis-failover');
});

test('the link to the leader works between nodes with TLS', async () => {
  const [cert, key] = [rig.path('node.crt'), rig.path('node.key')];
  const request = ['req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-subj', '/CN=127.0.0.1', '-out', cert, '-keyout', key];
  await rig.start('openssl', request).ended;
  const peers = [`127.0.0.1:${await rig.freePort()}`, `127.0.0.1:${await rig.freePort()}`];
  const urls = [];
  for (const [number, peer] of peers.entries()) {
    const addr = `127.0.0.1:${await rig.freePort()}`;
    const raft = [`-raft_addr=${peer}`, `-raft_cluster=${peers}`, `-raft_data_dir=${rig.path(`raft-${number}`)}`];
    await rig.program([...raft, `-tls_cert_file=${cert}`, `-tls_key_file=${key}`], `tls://${addr}`);
    urls.push(`https://${addr}/`);
  }
  const pages = [await rig.window({ ignoreHTTPSErrors: true }), await rig.window({ ignoreHTTPSErrors: true })];
  await Promise.all(pages.map((page, number) => page.goto(urls[number])));
  const linkOn = (page) => page.locator('#node a').evaluateAll((links) => links[0]?.getAttribute('href'));
  const links = () => Promise.all(pages.map(linkOn));
  const { follower, link } = await until('a follower links to the leader', async () => {
    const found = await links();
    const follower = found.findIndex(Boolean);
    return follower >= 0 && { follower, link: found[follower] };
  });
  assert.equal(link, urls[1 - follower]);
});

test('the first master is added on the page', async () => {
  const { master } = await rig.group(1);
  const node = await rig.program(QUICK);
  const page = await rig.window({ viewport: { width: 390, height: 844 } });
  await page.goto(node.url);
  await page.getByRole('heading', { name: 'No groups yet' }).waitFor();
  await page.getByRole('button', { name: 'Add a master…' }).click();
  await dialog(page).getByLabel('Master').fill('no-address<b>');
  await dialog(page).getByRole('button', { name: 'Add', exact: true }).click();
  await dialog(page).locator('.refused').getByText('no-address<b>').waitFor();
  await page.keyboard.press('Escape');
  await page.getByRole('button', { name: 'Add a master…' }).click();
  await dialog(page).getByLabel('Master').fill(master.addr);
  await dialog(page).getByRole('button', { name: 'Add', exact: true }).click();
  await dialog(page).getByText(`${master.addr} is watched.`).waitFor();
  await page.keyboard.press('Escape');
  await row(page, master.addr).getByText('healthy', { exact: true }).waitFor();
  const isWide = await page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
  assert.ok(!isWide, 'nothing is wider than the phone');
  assert.deepEqual(page.faults, []);
});

test('nodes that are dead count as lost, and no replica takes over without a quorum', async () => {
  const { master } = await rig.group(1);
  const peers = [await rig.freePort(), await rig.freePort(), await rig.freePort()].map((port) => `127.0.0.1:${port}`);
  const raft = (peer) => [`-raft_addr=${peer}`, `-raft_cluster=${peers}`, `-raft_data_dir=${rig.path(peer)}`];
  const nodes = await Promise.all(peers.map((peer) => rig.program([...raft(peer), `-masters=${master.addr}`, ...QUICK])));
  const [page, group] = [await rig.window(), await rig.window()];
  await group.goto(`${nodes[0].url}#/groups/${master.addr}`);
  await group.getByText('would take over now').waitFor();
  await page.goto(`${nodes[0].url}#/nodes`);
  await page.getByText('Decisions need 2 of 3 nodes, so 1 can be lost.').waitFor();
  await nodes[1].kill();
  await page.getByText('so none of those that answer can be lost.').waitFor();
  await nodes[2].kill();
  await page.getByText('but only 1 answers.').waitFor();
  await group.getByText('too few nodes can agree').waitFor();
  assert.equal(await group.getByText('would take over now').count(), 0);
  assert.deepEqual([...page.faults, ...group.faults], []);
});

test('a node whose disk hangs is not counted as one that does not answer', async () => {
  const node = await rig.program(QUICK);
  const page = await rig.window();
  await page.route('**/v1/cluster', async (route) => {
    const json = await (await route.fetch()).json();
    const follower = { ...json.members[0], role: 'follower', http: null };
    json.members.push({ ...follower, id: 'b:1' }, { ...follower, id: 'c:1', reachable: false, problem: 'its disk hangs' });
    await route.fulfill({ json });
  });
  await page.goto(`${node.url}#/nodes`);
  await page.getByText('2 of 3 nodes are usable').waitFor();
  await page.getByText('so none of those that are usable can be lost.').waitFor();
  assert.deepEqual(page.faults, []);
  await page.unrouteAll({ behavior: 'ignoreErrors' });
});

test('no replica is said to take over while the node does not act', async () => {
  const { master, replicas } = await rig.group(1);
  const node = await guard({ stuck: { master } });
  await ask(replicas[0].port, 'ACL SETUSER default -replicaof -slaveof');
  await master.kill();
  const page = await rig.window();
  // An answer about the cluster that has not come yet says nothing about the quorum.
  await page.route('**/v1/cluster', () => {});
  await page.goto(`${node.url}#/groups/stuck`);
  const shown = await until('the node waits', async () => {
    const text = await page.locator('main').textContent();
    return text.includes('nothing is done: the last failover failed') && text;
  });
  assert.doesNotMatch(shown, /would take over now|can take over/);
  assert.ok(shown.includes(`has not been replaced yet. ${replicas[0].addr} would be the first choice.`), shown);
});

test('the row of a paused group shows its warning', async () => {
  const { master, replicas } = await rig.group(1);
  const node = await guard({ shop: { master } });
  await api(node, 'v1/groups/shop/pause', { method: 'POST', body: JSON.stringify({ reason: 'maintenance' }) });
  await replicas[0].kill();
  await until('the replica is down', async () => (await api(node, 'v1/groups/shop')).group.instances[1].state === 'down');
  const page = await rig.window();
  await page.goto(node.url);
  await row(page, 'shop').getByText(new RegExp(`maintenance; .*${replicas[0].addr}`)).waitFor();
});

test('a thousand groups are quick', async () => {
  const port = await rig.freePort();
  await rig.crowd(GROUPS, port);
  // This measures the page, not how a debug build of the program watches so many servers.
  const node = await rig.program([`-masters=${masters(GROUPS, port).join(',')}`, '-check_interval=10000', '-max_down_time=60']);
  const isWell = ({ groups, problems }) => groups === GROUPS && problems.length === 0;
  await until('the node knows all servers', async () => isWell(await api(node, 'v1/health')), 40_000);

  const page = await rig.window();
  // The limits are processor time of the page. The time on the clock also depends on what else the machine does.
  const tools = await page.context().newCDPSession(page);
  await tools.send('Performance.enable', { timeDomain: 'threadTicks' });
  const busyMs = async () => 1_000 * (await tools.send('Performance.getMetrics')).metrics.find(({ name }) => name === 'TaskDuration').value;
  const measure = async (what, limitMs, act) => {
    const [busyBefore, startedAt] = [await busyMs(), performance.now()];
    await act();
    await frames(page);
    const [took, busy] = [performance.now() - startedAt, (await busyMs()) - busyBefore].map(Math.round);
    console.log(`  ${what}: ${took} ms, of which the page worked ${busy} ms`);
    assert.ok(busy > 0 && busy < limitMs, `${what}: the page worked ${busy} ms, and ${limitMs} ms are allowed`);
  };
  const hasRows = (count) => document.querySelectorAll('.groups li:not([hidden])').length === count;
  const rows = (count) => page.waitForFunction(hasRows, count, { polling: 'raf' });
  await measure('first picture', 2_500, async () => {
    await page.goto(node.url);
    await rows(GROUPS);
  });
  await measure('search', 1_000, async () => {
    await page.getByRole('searchbox').fill('127.1.3.7:');
    await rows(1);
  });
  await measure('end of the search', 1_000, async () => {
    await page.getByRole('searchbox').fill('');
    await rows(GROUPS);
  });
  await measure('scroll to the end', 1_000, () => page.evaluate(() => scrollTo(0, document.body.scrollHeight)));
  assert.deepEqual(page.faults, []);
});
