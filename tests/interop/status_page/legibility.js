// The one rule for the layout of all views: every text can be read in full, without scrolling anything but the page.
'use strict';

/** Returns a description of each text that breaks the rule. It runs in the page. */
function illegibleTexts() {
  /** A text that wraps must have this many characters in an average line, not counting its first and last. */
  const LINE_LENGTH_MIN = 12;
  const TOLERANCE_PX = 1;

  const isWithin = (inner, outer) =>
    inner.left >= outer.left - TOLERANCE_PX &&
    inner.right <= outer.right + TOLERANCE_PX &&
    inner.top >= outer.top - TOLERANCE_PX &&
    inner.bottom <= outer.bottom + TOLERANCE_PX;

  function faultOf(node) {
    const range = document.createRange();
    range.selectNodeContents(node);
    const lines = [...range.getClientRects()];
    const cell = node.parentElement.closest('td, th');
    if (lines.length === 0) return cell?.tagName === 'TD' && 'not displayed';
    const box = range.getBoundingClientRect();
    if (box.left < 0 || box.right > document.documentElement.clientWidth) return 'outside the window';
    if (cell && !isWithin(box, cell.getBoundingClientRect())) return 'printed over another cell';
    for (let parent = node.parentElement; parent; parent = parent.parentElement) {
      const clips = getComputedStyle(parent).overflow !== 'visible';
      if (clips && !isWithin(box, parent.getBoundingClientRect())) return 'cut off';
    }
    return (lines.length - 2) * LINE_LENGTH_MIN > node.length && 'squeezed';
  }

  const faults = [];
  const texts = document.createTreeWalker(document.body, window.NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const node = texts.currentNode;
    // A message's body may have 64 KiB, and scrolls.
    const fault = node.data.trim() && !node.parentElement.closest('pre, select, noscript') && faultOf(node);
    if (fault) faults.push(`${fault}: ${node.data}`);
  }
  return faults;
}

module.exports = { illegibleTexts };
