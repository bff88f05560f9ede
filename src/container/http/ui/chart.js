// Small SVG charts. They stretch to the size that the style sheet gives them.

import { svg } from './dom.js';

const SIZE = 100;

/**
 * Draws evenly spaced values as a line above a filled area. The vertical axis starts at zero.
 *
 * @param {(?number)[]} values An unknown value is null, and leaves a gap.
 * @param {string} label The description for screen readers.
 */
export function areaChart(values, label) {
  const points = values.length > 1 ? values : [values[0] ?? null, values[0] ?? null];
  const top = Math.max(...points.map((value) => value ?? 0)) * 1.12 || 1;
  /** @type {(index: number) => string} */
  const xAt = (index) => ((index / (points.length - 1)) * SIZE).toFixed(1);
  let line = '';
  let area = '';
  let run = '';
  let runStart = 0;
  // The final null ends the last run of known values.
  for (const [index, value] of [...points, null].entries()) {
    if (value !== null) {
      run += `${run ? 'L' : 'M'}${xAt(index)},${(SIZE - (value / top) * SIZE).toFixed(1)}`;
      continue;
    }
    line += run;
    if (run) area += `${run}V${SIZE}H${xAt(runStart)}Z`;
    run = '';
    runStart = index + 1;
  }
  return svg(
    'svg',
    { class: 'chart', viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
    svg('path', { class: 'area', d: area }),
    svg('path', { class: 'line', d: line }),
  );
}

/**
 * Draws a horizontal bar. It only illustrates the number next to it, so screen readers skip it.
 *
 * @param {number} ratio The filled share, from 0 to 1.
 * @param {string} tone The class that sets the colour.
 */
export function meter(ratio, tone) {
  const width = `${(Math.min(ratio, 1) * 100).toFixed(1)}%`;
  return svg('svg', { class: `meter ${tone}`, 'aria-hidden': true }, svg('rect', { width, height: '100%' }));
}
