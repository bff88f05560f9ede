// Creation and updating of elements. Strings only ever become text nodes or attribute values, never markup.

/** @typedef {Node | string | false | null} Child */
/** @typedef {Record<string, string | number | boolean>} Attributes */

/**
 * @param {Element} element
 * @param {Attributes} attributes An attribute whose value is `false` is left out.
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false) element.setAttribute(name, String(value));
  }
  for (const child of children) {
    if (child) element.append(child);
  }
  return element;
}

/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => Element} */
export const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => Element} */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/** @type {(className: string, ...children: Child[]) => Element} */
export const div = (className, ...children) => html('div', { class: className }, ...children);

/** @type {(className: string, ...children: Child[]) => Element} */
export const span = (className, ...children) => html('span', { class: className }, ...children);

/**
 * Makes the children of `parent` equal to `children`. Existing nodes are reused, so that focus, typed text and the
 * selection survive an update.
 *
 * @param {Element} parent
 * @param {Node[]} children
 */
export function patch(parent, children) {
  children.forEach((wanted, index) => {
    const existing = parent.childNodes[index];
    if (!existing) {
      parent.append(wanted);
    } else if (existing.nodeName !== wanted.nodeName) {
      existing.replaceWith(wanted);
    } else if (existing instanceof HTMLFormElement && wanted instanceof HTMLFormElement) {
      // A form keeps what has been typed into it for as long as it stands for the same state.
      if (existing.dataset.state !== wanted.dataset.state) existing.replaceWith(wanted);
    } else if (existing instanceof Element && wanted instanceof Element) {
      patchAttributes(existing, wanted);
      patch(existing, [...wanted.childNodes]);
    } else if (existing.textContent !== wanted.textContent) {
      existing.textContent = wanted.textContent;
    }
  });
  while (parent.childNodes.length > children.length) parent.lastChild?.remove();
}

/**
 * @param {Element} existing
 * @param {Element} wanted
 */
function patchAttributes(existing, wanted) {
  for (const name of existing.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) existing.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (existing.getAttribute(name) !== value) existing.setAttribute(name, value);
  }
  // A form control ignores its attributes once the user has changed it. Only text that is being typed must be kept.
  if (existing instanceof HTMLInputElement) {
    existing.checked = existing.defaultChecked;
    if (existing !== document.activeElement) existing.value = existing.defaultValue;
  } else if (existing instanceof HTMLOptionElement && existing.parentElement !== document.activeElement) {
    existing.selected = existing.defaultSelected;
  }
}
