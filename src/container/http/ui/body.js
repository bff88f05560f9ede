// The ways to display a message body. Each yields plain text.

/** @import { Body } from './reads.js' */

/** Deeper levels of JSON are not indented further, so that the text grows only in proportion to the body. */
const INDENTATION_MAX = 16;

const HEX_LINE_BYTES = 16;

/**
 * Escapes the characters that are invisible or reorder the text, except for tabs and line breaks.
 *
 * @param {string} text
 */
export const printable = (text) =>
  text.replace(/(?![\t\n]|\r\n)[\p{Cc}\p{Bidi_Control}]/gu, (char) => `\\u{${char.charCodeAt(0).toString(16)}}`);

/** @param {string} text */
function isJson(text) {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}

/**
 * Indents valid JSON. Parsing and printing it would round 64-bit numbers, such as order ids.
 *
 * @param {string} json
 */
function indent(json) {
  let depth = 0;
  const lineBreak = () => `\n${'  '.repeat(Math.min(depth, INDENTATION_MAX))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === '{' || token === '[') {
      depth++;
      return token + lineBreak();
    }
    if (token === '}' || token === ']') {
      depth--;
      return lineBreak() + token;
    }
    if (token === ',') return token + lineBreak();
    return token === ':' ? ': ' : token.trim();
  });
}

/** @param {Body} body */
function hexDump({ encoding, content }) {
  const bytes =
    encoding === 'hex'
      ? (content.match(/../g) ?? []).map((digits) => parseInt(digits, 16))
      : [...new TextEncoder().encode(content)];
  const lines = [];
  for (let start = 0; start < bytes.length; start += HEX_LINE_BYTES) {
    const line = bytes.slice(start, start + HEX_LINE_BYTES);
    const digits = line.map((byte) => byte.toString(16).padStart(2, '0')).join(' ');
    const letters = String.fromCharCode(...line).replace(/[^ -~]/g, '.');
    lines.push(`${start.toString(16).padStart(4, '0')}  ${digits.padEnd(3 * HEX_LINE_BYTES)} ${letters}`);
  }
  return lines.join('\n');
}

/**
 * Returns the formats in which a body can be shown, the best first.
 *
 * @param {Body} body
 */
export function formatsOf({ encoding, content }) {
  if (encoding === 'corrupt') return ['Text'];
  if (encoding === 'hex') return ['Hex'];
  return isJson(content) ? ['JSON', 'Text', 'Hex'] : ['Text', 'Hex'];
}

/** @type {(body: Body, format?: string) => string} */
export function bodyText(body, format) {
  if (body.encoding === 'corrupt') return `The body cannot be decompressed: ${body.content}.`;
  if (format === 'Hex') return hexDump(body);
  return printable(format === 'JSON' ? indent(body.content) : body.content);
}
