// Addresses within the page. The view and its parameters are stored in the fragment of the URL.

/** @typedef {{view: string, parameters: Record<string, string>}} Route */

/** The prefix of the views that describe this container. The others describe the cluster. */
export const CONTAINER = 'container/';

/**
 * Returns the URL fragment of a view. Empty parameters are left out.
 *
 * @param {string} view
 * @param {Record<string, string>} [parameters]
 */
export function link(view, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `#${view}${query && '?'}${query}`;
}
