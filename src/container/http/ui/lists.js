// The lists of brokers, topics, groups and clients, both of the cluster and of this container.

import { get } from './api.js';
import { badge, chips, gauge, nameLink, number, pendingWork, pendingWorkOfTopic, unknown } from './cells.js';
import { areaChart } from './chart.js';
import { div, html, span } from './dom.js';
import * as format from './format.js';
import { link } from './route.js';

/** @import { Broker, BrokerGroup, Client, ClientIdentity, ClusterBroker, ConsumerGroup } from './api.js' */
/** @import { Progress, Subscriber, Topic } from './api.js' */
/** @import { Column, List } from './table.js' */

const MODE_NAMES = { 'master-slave': 'Master and slave', controller: 'Controller', dledger: 'DLedger' };
// A master knows a slave only by an id. In Controller mode, that is not the configured one.
const ID_PREFIXES = { 'master-slave': '#', controller: 'Controller id ', dledger: 'n' };
const LEADING_ROLES = ['SYNC_MASTER', 'ASYNC_MASTER', 'master', 'leader', 'acting'];

/**
 * The words that the cluster's views and the commands use for Raft's roles.
 *
 * @type {Record<string, string>}
 */
const RAFT_ROLES = { leader: 'master', follower: 'slave' };

/** @type {Column<{role: string}>} */
const ROLE = {
  title: 'Role',
  cell: ({ role }) =>
    badge(LEADING_ROLES.includes(role) ? 'accent' : '', RAFT_ROLES[role] ?? role.toLowerCase().replace('_', ' ')),
};

/** @type {Column<{replication_lag_bytes: ?number}>} */
const REPLICATION_LAG = {
  title: 'Replication lag',
  sort: 'lag',
  isNumber: true,
  cell: (broker) => number(broker.replication_lag_bytes, format.bytes),
};

/** @type {Column<{cpu_cores: ?number, request_bytes: ?number}>[]} */
const USAGE = [
  { title: 'CPU', sort: 'cpu', isNumber: true, cell: (broker) => number(broker.cpu_cores, format.percent) },
  { title: 'Memory', sort: 'memory', isNumber: true, cell: (broker) => number(broker.request_bytes, format.bytes) },
];

/** @type {Column<Subscriber>} */
export const CONSUMERS = {
  title: 'Consumers',
  cell: ({ consumers, mode, broadcasting, behind }) =>
    consumers > 0
      ? [span('state ok', format.count(consumers)), span('id', broadcasting ? 'broadcasting' : (mode ?? null))]
      : span(`state ${behind ? 'warning' : 'idle'}`, 'offline'),
};

/** @type {Column<Progress>} */
export const OLDEST = {
  title: 'Oldest',
  sort: 'age',
  isNumber: true,
  cell: (item) => (item.lag_messages > 0 ? number(item.lag_ms, format.duration) : unknown()),
};

/** @type {(group: Subscriber) => Element | false} */
export const limitBadge = ({ paused, max_rate }) =>
  paused ? badge('accent warning', 'paused') : max_rate !== null && badge('', `max ${format.count(max_rate)} / s`);

/** @param {Subscriber} group */
export function groupName(group) {
  const limit = limitBadge(group);
  return limit ? [nameLink('group', group.name), ' ', limit] : nameLink('group', group.name);
}

/** @type {Column<Progress & {behind?: boolean}>} */
export const LAG = {
  title: 'Lag',
  sort: 'lag',
  isNumber: true,
  cell: ({ lag_messages, behind }, items) => {
    const highest = Math.max(1000, ...items.map((item) => item.lag_messages));
    return gauge(lag_messages / highest, behind ? 'warning' : 'lag', number(lag_messages, format.count));
  },
};

/** @type {Column<ClientIdentity>[]} */
export const CLIENT_IDENTITY = [
  { title: 'Client', sort: 'name', cell: (client) => span('name', client.id) },
  { title: 'Host', cell: (client) => html('code', {}, client.host) },
  {
    title: 'Library',
    cell: ({ language, version }) => [
      badge('', language.toLowerCase()),
      span('id', version.replace(/^V/, '').replaceAll('_', '.')),
    ],
  },
];

/** @type {List<ClusterBroker>} */
export const BROKERS = {
  view: 'brokers',
  kind: 'brokers',
  title: 'Brokers',
  empty: 'No broker is registered.',
  defaultSort: 'health',
  fetch: (parameters) => get('cluster/brokers', parameters),
  tone: (broker) => broker.replica_health,
  columns: [
    {
      title: 'Broker',
      sort: 'name',
      cell: ({ name, member, host, address, display_name }) => [
        nameLink('broker', name),
        member && span('id', member),
        host && span('id', `on ${host}`),
        span('address', address),
        display_name && html('a', { class: 'id here', href: link('container/brokers', { q: display_name }) }, 'local'),
      ],
    },
    ROLE,
    {
      title: 'State',
      sort: 'health',
      cell: ({ state, replica_health: health }) => {
        const isDegraded = state === 'serving' && health !== 'ok';
        return span(`state ${state === 'denied' ? 'idle' : health}`, isDegraded ? 'degraded' : state);
      },
    },
    { title: 'Pending', cell: (broker) => pendingWork(broker.pending) },
    { title: 'In / s', sort: 'rate', isNumber: true, cell: (broker) => number(broker.in_per_second, format.rate) },
    { title: 'Out / s', isNumber: true, cell: (broker) => number(broker.out_per_second, format.rate) },
    ...USAGE,
    REPLICATION_LAG,
    { title: 'Used / share', sort: 'size', isNumber: true, cell: diskShare },
    {
      title: 'Disk',
      isNumber: true,
      cell: ({ disk_used_ratio: used }) => (used === null ? unknown() : gauge(used, 'idle', format.percent(used))),
    },
  ],
};

/** @type {List<Broker>} */
export const LOCAL_BROKERS = {
  view: 'container/brokers',
  kind: 'brokers',
  title: 'Brokers',
  empty: 'This container runs no brokers.',
  defaultSort: 'health',
  fetch: (parameters) => get('brokers', parameters),
  tone: (broker) => broker.health,
  columns: [
    {
      title: 'Broker',
      sort: 'name',
      cell: (broker) => [
        html('a', { class: 'name', href: link('container/config', { component: broker.display_name }) }, broker.name),
        broker.member && span('id', broker.member),
        span('address', broker.address),
      ],
    },
    ROLE,
    {
      title: 'State',
      sort: 'health',
      cell: (broker) => [
        html('span', { class: `state ${broker.health}`, title: broker.problem ?? false }, stateName(broker)),
        broker.restarts > 0 && span('id', format.plural(broker.restarts, 'restart')),
      ],
    },
    { title: 'Pending', cell: (broker) => pendingWork(broker.pending) },
    {
      title: 'In / s',
      sort: 'rate',
      isNumber: true,
      cell: ({ metrics }) =>
        div(
          'trend',
          metrics?.in_history.some(Boolean)
            ? areaChart([...metrics.in_history, metrics.in_per_second], 'Messages stored in the last five minutes')
            : null,
          number(metrics?.in_per_second, format.rate),
        ),
    },
    { title: 'Out / s', isNumber: true, cell: ({ metrics }) => number(metrics?.out_per_second, format.rate) },
    ...USAGE,
    REPLICATION_LAG,
    {
      title: 'Commit log',
      isNumber: true,
      isDetail: true,
      cell: ({ metrics }) => number(metrics?.log_bytes, format.bytes),
    },
    {
      title: 'Used / share',
      sort: 'size',
      isNumber: true,
      cell: ({ metrics }) => (metrics ? diskShare(metrics) : unknown()),
    },
    {
      title: 'Disk',
      isNumber: true,
      cell: ({ metrics }) =>
        metrics
          ? gauge(metrics.disk_used_ratio, metrics.disk_health, format.percent(metrics.disk_used_ratio))
          : unknown(),
    },
  ],
};

/** @param {{ store_used_bytes: ?number, store_share_bytes: ?number }} broker */
function diskShare({ store_used_bytes: used, store_share_bytes: share }) {
  return used === null || share === null ? unknown() : span('', `${format.bytes(used)} / ${format.bytes(share)}`);
}

/** @param {Broker} broker */
function stateName({ state, health }) {
  if (state !== 'serving' || health === 'ok') return state;
  return health === 'error' ? 'unavailable' : 'degraded';
}

/** @type {(group: BrokerGroup) => boolean} */
const lacksReplicas = (group) => (group.replicas_in_sync ?? 0) < (group.replicas_expected ?? 0);

/** @type {List<BrokerGroup>} */
export const REPLICATION = {
  view: 'container/replication',
  kind: 'replication',
  title: 'Broker groups',
  empty: 'This container knows no broker groups.',
  defaultSort: 'health',
  fetch: (parameters) => get('replication', parameters),
  tone: (group) => (group.leader === null ? 'error' : lacksReplicas(group) ? 'warning' : ''),
  columns: [
    {
      title: 'Group',
      sort: 'name',
      cell: (group) => [nameLink('broker', group.name), span('address', group.cluster)],
    },
    { title: 'Mode', cell: (group) => MODE_NAMES[group.mode] },
    {
      title: 'Master',
      cell: ({ leader, leader_host, mode, leader_address, leader_is_local }) =>
        leader === null
          ? span('state error', 'none known')
          : [
              mode === 'dledger' && badge('accent', leader),
              leader_host && badge('accent', leader_host),
              span('address', leader_address),
              !leader_is_local && span('id', 'remote'),
            ],
    },
    { title: 'Term', cell: (group) => number(group.term, format.count) },
    {
      title: 'Replicas in sync',
      sort: 'health',
      cell: (group) =>
        group.replicas_expected
          ? span(
              `state ${lacksReplicas(group) ? 'warning' : 'ok'}`,
              `${group.replicas_in_sync} of ${group.replicas_expected}`,
            )
          : unknown(),
    },
    {
      title: 'Replica lag',
      cell: ({ replicas, mode }) =>
        replicas.length === 0
          ? unknown()
          : div(
              'chips',
              ...replicas.map(({ id, host, lag_bytes }) =>
                span('chip', host ?? `${ID_PREFIXES[mode]}${id}`, ': ', number(lag_bytes, format.bytes)),
              ),
            ),
    },
  ],
};

/** @type {List<Topic>} */
export const TOPICS = {
  view: 'topics',
  kind: 'topics',
  title: 'Topics',
  empty: 'There are no topics yet.',
  defaultSort: 'rate',
  hasSystemItems: true,
  fetch: (parameters) => get('cluster/topics', parameters),
  columns: [
    {
      title: 'Topic',
      sort: 'name',
      cell: ({ name, system }) => [nameLink('topic', name), system && span('id', 'system')],
    },
    {
      title: 'Type',
      isDetail: true,
      cell: (topic) => (topic.message_type ? badge('', topic.message_type.toLowerCase()) : unknown()),
    },
    { title: 'Pending', cell: (topic) => pendingWorkOfTopic(topic.pending) },
    { title: 'Brokers', isNumber: true, isDetail: true, cell: (topic) => format.count(topic.brokers) },
    { title: 'Queues', isNumber: true, isDetail: true, cell: (topic) => format.count(topic.queues) },
    { title: 'Messages', sort: 'messages', isNumber: true, cell: (topic) => number(topic.messages, format.count) },
    {
      title: 'In / s',
      sort: 'rate',
      isNumber: true,
      cell: ({ in_per_second }, topics) => {
        const highest = Math.max(1, ...topics.map((topic) => topic.in_per_second));
        return gauge(in_per_second / highest, 'incoming', number(in_per_second, format.rate));
      },
    },
  ],
};

/** @type {List<Topic & {in_bytes_per_second: number}>} */
export const LOCAL_TOPICS = {
  ...TOPICS,
  view: 'container/topics',
  fetch: (parameters) => get('topics', parameters),
  columns: [
    ...TOPICS.columns,
    {
      title: 'Bytes / s',
      isNumber: true,
      isDetail: true,
      cell: (topic) => number(topic.in_bytes_per_second, format.bytes),
    },
  ],
};

/** @type {List<ConsumerGroup>} */
export const GROUPS = {
  view: 'groups',
  kind: 'groups',
  title: 'Consumer groups',
  empty: 'There are no consumer groups yet.',
  defaultSort: 'lag',
  fetch: (parameters) => get('cluster/groups', parameters),
  tone: (group) => (group.behind ? 'warning' : ''),
  columns: [
    { title: 'Group', sort: 'name', cell: groupName },
    {
      title: 'Topics',
      isDetail: true,
      cell: ({ topics, topic_count }) =>
        chips(topics.map((topic) => nameLink('topic', topic.name, 'chip')), topic_count - topics.length),
    },
    CONSUMERS,
    { title: 'Out / s', sort: 'rate', isNumber: true, cell: (group) => number(group.out_per_second, format.rate) },
    {
      title: 'Dead letters',
      isNumber: true,
      isDetail: true,
      cell: (group) => number(group.dead_letters, format.count),
    },
    OLDEST,
    LAG,
  ],
};

/** @type {List<ConsumerGroup>} */
export const LOCAL_GROUPS = {
  ...GROUPS,
  view: 'container/groups',
  empty: 'No group has consumed from the masters of this container yet.',
  hasSystemItems: true,
  fetch: (parameters) => get('groups', parameters),
};

/** @type {(view: string) => Column<Client>[]} */
const clientColumns = (view) => [
  ...CLIENT_IDENTITY,
  {
    title: 'Consumer groups',
    cell: (client) => chips(client.consumer_groups.map((name) => nameLink('group', name, 'chip'))),
  },
  {
    title: 'Producer groups',
    cell: (client) =>
      chips(client.producer_groups.map((q) => html('a', { class: 'chip', href: link(view, { q }) }, q))),
  },
];

/** @type {List<Client>} */
export const CLIENTS = {
  view: 'clients',
  kind: 'clients',
  title: 'Clients',
  empty: 'No client is connected.',
  defaultSort: 'name',
  fetch: (parameters) => get('cluster/clients', parameters),
  columns: clientColumns('clients'),
};

/** @type {List<Client & {brokers: number}>} */
export const LOCAL_CLIENTS = {
  ...CLIENTS,
  view: 'container/clients',
  fetch: (parameters) => get('clients', parameters),
  columns: [
    ...clientColumns('container/clients'),
    { title: 'Brokers', isNumber: true, cell: (client) => format.count(client.brokers) },
  ],
};
