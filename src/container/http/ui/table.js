// Cards with tables, and their sorting, filtering and paging.
//
// One rule lays out all tables, so that no value is hidden: a short cell stays on one line, a long one wraps, and a table
// that is still too wide shows each row as a block of labelled values.

import { UnavailableError } from './api.js';
import { emptyNote, markIfIncomplete } from './cells.js';
import { div, html, span } from './dom.js';
import * as format from './format.js';
import { link } from './route.js';

/** @import { Page } from './api.js' */
/** @import { Child } from './dom.js' */
/** @import { Route } from './route.js' */

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(item: T, items: T[]) => Child | Child[]} cell
 * @property {boolean} [isNumber]
 * @property {boolean} [isDetail] Whether the overview leaves the column out.
 * @property {string} [sort] The API's sort order for this column.
 */

/**
 * @template T
 * @typedef {object} Table
 * @property {string} kind The class of the table element.
 * @property {string} title
 * @property {string} empty The text that is shown if there are no items.
 * @property {string} [defaultSort]
 * @property {boolean} [hasSystemItems]
 * @property {Column<T>[]} columns
 * @property {(item: T) => string} [tone] The class of an item's row.
 */

/**
 * A table with a view and an API path of its own.
 *
 * @template T
 * @typedef {Table<T> & {view: string, fetch: (parameters: Record<string, string>) => Promise<Page<T>>}} List
 */

export const PAGE_SIZE = 50;
const SUMMARY_SIZE = 6;

/** The number of characters above which a cell is long. */
const SHORT_CELL_MAX = 24;

/** The width of the window up to which all tables are stacked. It is also in the style sheet. */
const PHONE = matchMedia('(max-width: 640px)');

/** @type {(column: {isNumber?: boolean}) => string | false} */
const alignment = ({ isNumber }) => (isNumber ? 'number' : false);

/**
 * @template T
 * @param {Table<T>} list
 * @param {Column<T>[]} columns
 * @param {T[]} items
 * @param {(column: Column<T>) => Element} heading
 */
function table(list, columns, items, heading) {
  /** @type {(item: T, column: Column<T>) => Element} */
  const cell = (item, column) =>
    html('td', { class: alignment(column), 'data-title': column.title }, ...[column.cell(item, items)].flat());
  const rows = items.map((item) =>
    html('tr', { class: list.tone?.(item) ?? false }, ...columns.map((column) => cell(item, column))),
  );
  const head = html('thead', {}, html('tr', {}, ...columns.map(heading)));
  const element = html('table', { class: list.kind }, head, html('tbody', {}, ...rows));
  for (const it of element.querySelectorAll('th, td')) {
    it.classList.toggle('long', (it.textContent ?? '').length > SHORT_CELL_MAX);
  }
  return element;
}

/**
 * Stacks the tables that are wider than their card.
 *
 * @param {() => void} [change] Changes the tables first.
 */
export function fitTables(change) {
  // A page that is shorter during the measurement would lose its scroll position.
  document.body.style.minHeight = `${document.body.offsetHeight}px`;
  change?.();
  const tables = [...document.querySelectorAll('table')];
  for (const it of tables) it.classList.toggle('stacked', PHONE.matches);
  const tooWide = tables.filter((it) => it.offsetWidth > (it.parentElement?.clientWidth ?? 0));
  for (const it of tooWide) it.classList.add('stacked');
  document.body.style.minHeight = '';
}

/** @type {(title: string, total: number, controls: Child[], ...content: Child[]) => Element} */
export const card = (title, total, controls, ...content) =>
  html(
    'section',
    { class: 'card' },
    div('card-head', html('h2', {}, title, span('total', format.count(total))), div('controls', ...controls)),
    ...content,
  );

/** @type {(value: string | undefined) => Element} */
export const searchField = (value) =>
  html('input', { type: 'search', name: 'q', placeholder: 'Filter', 'aria-label': 'Filter', value: value ?? '' });

/**
 * Returns a card with the first `items` of `total`, which cannot be sorted.
 *
 * @template T
 * @param {Table<T>} list
 * @param {T[]} items
 * @param {number} [total]
 * @param {Child} [control]
 */
export function plainCard(list, items, total = items.length, control = null) {
  /** @type {(column: Column<T>) => Element} */
  const heading = (column) => html('th', { class: alignment(column) }, column.title);
  const content = items.length > 0 ? table(list, list.columns, items, heading) : emptyNote(list.empty);
  const note = items.length < total && span('muted', `the first ${format.count(items.length)}`);
  return card(list.title, total, [control ?? note], content);
}

/**
 * Returns the first items of a list, with a link to the rest.
 *
 * @template T
 * @param {List<T>} list
 * @param {Record<string, string>} [parameters]
 */
export async function summary(list, parameters = {}) {
  try {
    const { items, total, complete, age_ms } = await list.fetch({ ...parameters, limit: String(SUMMARY_SIZE) });
    const columns = list.columns.filter((column) => !column.isDetail);
    const showAll = total > 0 && html('a', { href: link(list.view, parameters) }, 'Show all');
    const element = plainCard({ ...list, columns }, items, total, showAll);
    const age = format.notableAge('collected', age_ms);
    if (age) element.append(div('card-foot', age));
    return markIfIncomplete(complete, element);
  } catch (error) {
    if (!(error instanceof UnavailableError)) throw error;
    return html('p', { class: 'card empty' }, `${list.title}: ${error.message}.`);
  }
}

/**
 * @template T
 * @param {List<T>} list
 * @param {Route} route
 */
export async function listView(list, route) {
  return [pagedCard(list, await list.fetch({ ...route.parameters, limit: String(PAGE_SIZE) }), route)];
}

/**
 * @template T
 * @param {Table<T>} list
 * @param {Page<T>} page
 * @param {Route} route
 */
export function pagedCard(list, page, { view, parameters }) {
  /** @type {(column: Column<T>) => Element} */
  const heading = ({ title, sort, isNumber }) => {
    const isSorted = sort === (parameters.sort ?? list.defaultSort);
    return html(
      'th',
      { class: alignment({ isNumber }), 'aria-sort': isSorted && (sort === 'name' ? 'ascending' : 'descending') },
      sort ? html('a', { href: link(view, { ...parameters, sort, offset: '' }) }, title) : title,
    );
  };
  const checkbox = html('input', { type: 'checkbox', name: 'system', checked: parameters.system === 'true' });
  const controls = [!!list.hasSystemItems && html('label', {}, checkbox, 'Include system'), searchField(parameters.q)];
  const content =
    page.items.length > 0
      ? table(list, list.columns, page.items, heading)
      : emptyNote(parameters.q || page.total > 0 ? 'Nothing matches.' : list.empty);
  const element = card(list.title, page.total, controls, content, pager(page, { view, parameters }));
  return markIfIncomplete(page.complete, element);
}

/**
 * @param {Page<unknown>} page
 * @param {Route} route
 */
function pager({ total, offset, items, complete, age_ms }, { view, parameters }) {
  /** @type {(text: string, target: number, isEnabled: boolean) => Element} */
  const button = (text, target, isEnabled) =>
    html('a', { class: 'button', href: isEnabled && link(view, { ...parameters, offset: String(target) }) }, text);
  const end = offset + items.length;
  const notes = [
    items.length > 0 && `${format.count(offset + 1)}–${format.count(end)} of ${format.count(total)}`,
    format.notableAge('collected', age_ms),
    !complete && 'incomplete, because a master has not reported or a limit was reached',
  ].filter(Boolean);
  const hasPages = offset > 0 || end < total;
  return (
    (hasPages || notes.length > 0) &&
    div(
      'card-foot',
      span(complete ? '' : 'warning', notes.join(' · ')),
      hasPages &&
        div(
          'controls',
          button('Previous', Math.max(0, Math.min(offset, total) - PAGE_SIZE), offset > 0),
          button('Next', end, end < total),
        ),
    )
  );
}
