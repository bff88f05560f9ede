// The grid of hosts and broker names.

import { get, UnavailableError } from './api.js';
import { gauge, number, unknown } from './cells.js';
import { div, html, span } from './dom.js';
import * as format from './format.js';
import { link } from './route.js';
import { plainCard } from './table.js';

/** @import { Host, Replica, Standby } from './api.js' */
/** @import { Column } from './table.js' */

const HOSTS_MAX = 500;

/** With more broker names, a cell shows a symbol instead of words. */
const WIDE_COLUMNS_MAX = 6;

/** With more broker names, each host lists its own replicas, because the columns would not fit. */
const COLUMNS_MAX = 24;

const HOST_TONES = { up: 'ok', maintenance: 'warning', down: 'error', unknown: 'idle' };
const LEGEND = 'M master · S slave · … waiting · ✕ down · ! needs attention';

/** @type {Record<string, string>} */
const SYMBOLS = { master: 'M', slave: 'S', waiting: '…', down: '✕' };

/** @type {(replica: Replica) => string} */
const words = ({ role, state }) => [role, state !== 'serving' && state].filter(Boolean).join(', ');

/** @type {(replica: Replica) => string} */
const symbol = ({ role, state, health }) => `${SYMBOLS[role ?? state]}${role && health !== 'ok' ? '!' : ''}`;

/** @type {(replica: Replica, text: string) => Element} */
function replicaLink(replica, text) {
  const { name, address, role, state, health, problem } = replica;
  const tone = state === 'denied' ? 'idle' : health;
  const title = [`${name} (${address}): ${words(replica)}`, problem].filter(Boolean).join('\n');
  const href = link('broker', { name });
  return html('a', { class: `replica ${tone} ${role ?? state}`, href, title, 'aria-label': title }, text);
}

/** @type {(host: Pick<Host, 'name' | 'address'>) => Element} */
const hostLabel = ({ name, address }) =>
  div('host', span('name', name ?? address), name && span('address', address));

/** @type {Column<Host>[]} */
const HOST_COLUMNS = [
  { title: 'Host', cell: hostLabel },
  { title: 'State', cell: ({ state }) => span(`state ${HOST_TONES[state]}`, state) },
  { title: 'Version', cell: ({ version }) => version ?? unknown() },
  { title: 'CPU', isNumber: true, cell: (host) => number(host.cpu_cores, format.percent) },
  {
    title: 'Disk',
    isNumber: true,
    cell: ({ disk_used_ratio: used, disk_health: health }) =>
      used === null ? unknown() : gauge(used, health ?? 'idle', format.percent(used)),
  },
];

/** @type {Column<Host>} */
const ALL_REPLICAS = {
  title: 'Replicas',
  cell: ({ replicas }) => div('chips', ...replicas.map((it) => replicaLink(it, `${symbol(it)} ${it.name}`))),
};

/** @type {(name: string, toText: (replica: Replica) => string) => Column<Host>} */
const brokerColumn = (name, toText) => ({
  title: name,
  cell: ({ replicas }) => replicas.filter((it) => it.name === name).map((it) => replicaLink(it, toText(it))),
});

/** @type {(hosts: Host[], total: number) => Element} */
function grid(hosts, total) {
  const names = [...new Set(hosts.flatMap((host) => host.replicas.map((replica) => replica.name)))];
  names.sort(new Intl.Collator('en', { numeric: true }).compare);
  const isWide = names.length <= WIDE_COLUMNS_MAX;
  const isList = names.length > COLUMNS_MAX;
  const replicas = isList ? [ALL_REPLICAS] : names.map((name) => brokerColumn(name, isWide ? words : symbol));
  const table = {
    kind: isWide || isList ? 'hosts' : 'hosts dense',
    title: 'Hosts',
    empty: 'No broker is registered.',
    columns: [...HOST_COLUMNS, ...replicas],
    tone: (/** @type {Host} */ host) => HOST_TONES[host.state],
  };
  return plainCard(table, hosts, total, isWide || hosts.length < total ? null : span('muted', LEGEND));
}

/** @type {Column<Standby>[]} */
const STANDBY_COLUMNS = [
  { title: 'Host', cell: ({ host, address }) => hostLabel({ name: host, address }) },
  { title: 'State', cell: (it) => (it.is_connected ? span('state ok', 'connected') : span('state warning', 'absent')) },
  { title: 'Lag', isNumber: true, cell: (it) => `${it.is_lower_bound ? 'at least ' : ''}${it.lag_seconds.toFixed(1)} s` },
];

/** @param {Standby[]} standbys */
export function standbyCards(standbys) {
  const table = {
    kind: 'standbys',
    title: 'Standbys',
    empty: 'There is no standby.',
    columns: STANDBY_COLUMNS,
    tone: (/** @type {Standby} */ standby) => (standby.is_connected ? 'ok' : 'warning'),
  };
  return standbys.length > 0 ? [plainCard(table, standbys)] : [];
}

export async function hostsCard() {
  try {
    const { items, total } = await get('cluster/hosts', { limit: String(HOSTS_MAX) });
    return grid(items, total);
  } catch (error) {
    if (!(error instanceof UnavailableError)) throw error;
    return html('p', { class: 'card empty' }, `Hosts: ${error.message}.`);
  }
}
