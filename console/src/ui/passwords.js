// Hide likely passwords from onlookers until the user reveals them. This is not access control: the coordinator
// redacts the values that a user may not read.

import { h, say } from "../dom.js";
import { button } from "./components.js";
import { field } from "./fields.js";

const MASK = "••••";
const SECRET_NAME = /pass(word|wd|phrase|code)|secret|token|credential|authorization|apikey|(^|[_.-])(pass|pwd?|key|jwt|dsn|salt)$/i;
const LOCATION_NAME = /[_.-](file|path|dir|ttl)$|^secrets$/i;
const URL_PASSWORD = /(:\/\/[^\s/:@]*:)([^\s/"']+)(?=@)/g;
const NAME = /(?<![\w.-]|\$\{?)([\w.-]+)["']?(?:[ \t]*=|:(?=[ "]))[ \t]*/g;
// A quoted string, a YAML block scalar, or the rest of the line.
const VALUE = /^(?:"(?:[^"\\]|\\[^])*"|'(?:[^'\\]|\\[^]|'')*'|[|>][+-]?\n( +).*(?:\n\1.*)*|.*?(?= #|\n|\r|$))/;
const NOT_A_VALUE = /^(["']?(\$\{\w+\}|\$[A-Z_]+|\[redacted\])?["']?(, .*|[\]}]*)|\{ ?\w+: .*|# .*)$/;

/** @param {string} name */
const isSecretName = (name) => SECRET_NAME.test(name) && !LOCATION_NAME.test(name);

/**
 * @param {string} name
 * @param {string} value
 */
export const isPassword = (name, value) => isSecretName(name) || new PasswordMask().hide(value) !== value;

/** Replace the passwords in YAML or dotenv text with numbered placeholders, which the user can move or overwrite. */
export class PasswordMask {
  /** @type {string[]} */
  #values = [];

  /** @param {string} text */
  hide(text) {
    if (text.includes(MASK)) return text;
    let result = "";
    let end = 0;
    for (const name of text.matchAll(NAME)) {
      if (name.index < end || !isSecretName(name[1])) continue;
      const start = name.index + name[0].length;
      const value = readValue(text.slice(text.lastIndexOf("\n", name.index) + 1, start), text.slice(start));
      if (NOT_A_VALUE.test(value)) continue;
      result += this.#hideUrls(text.slice(end, start)) + this.#store(value);
      end = start + value.length;
    }
    return result + this.#hideUrls(text.slice(end));
  }

  /** @param {string} text */
  restore(text) {
    return text.replace(/••••(\d+)••••/g, (placeholder, number) => this.#values[number - 1] ?? placeholder);
  }

  /** @param {string} text */
  hasDamagedPlaceholder(text) {
    return /•{4}\d|\d•{4}|[=:] ?••/.test(this.restore(text));
  }

  /** @param {string} text */
  #hideUrls(text) {
    return text.replace(URL_PASSWORD, (url, head, value) => (NOT_A_VALUE.test(value) ? url : head + this.#store(value)));
  }

  /**
   * Each line gets its own placeholder, so that line numbers stay valid.
   * @param {string} value
   */
  #store(value) {
    return value.replace(/\S.*/g, (line) => `${MASK}${this.#values.push(line)}${MASK}`);
  }
}

/**
 * Return the value at the start of `rest`, without the end of an enclosing string or YAML flow collection.
 * @param {string} prefix The part of the line before the value.
 * @param {string} rest
 */
function readValue(prefix, rest) {
  const quote = /(["'])[\w.-]+=$/.exec(prefix)?.[1];
  if (quote) return VALUE.exec(quote + rest)?.[0].slice(1, -1) ?? "";
  const isInFlow = /[:-] +[[{]/.test(prefix) && !/^["'$]|^\[redacted\]/.test(rest);
  return (isInFlow ? /^[^,\]}\n]*/ : VALUE).exec(rest)?.[0] ?? "";
}

/** @param {(isShown: boolean) => void} onChange */
export function passwordToggle(onChange) {
  const toggle = field({ type: "checkbox", label: "Show passwords" });
  toggle.input.addEventListener("input", (/** @type {Event} */ event) => {
    event.stopPropagation(); // The surrounding form has not been edited.
    onChange(toggle.read());
  });
  return toggle.element;
}

/**
 * Mask the passwords in a text element, and add a button that reveals them.
 * @param {HTMLElement} element
 * @param {string} name The field or variable that the element shows.
 */
export function withHiddenPasswords(element, name) {
  const text = element.textContent ?? "";
  const hidden = isSecretName(name) ? MASK + MASK : new PasswordMask().hide(text).replace(/(?<=•)\d+(?=•)/g, "");
  if (hidden === text) return element;
  const toggle = button("Show", () => {
    const wasHidden = element.textContent === hidden;
    say(element, wasHidden ? text : hidden);
    say(toggle, wasHidden ? "Hide" : "Show");
  }, { kind: "plain" });
  return h("div", {}, say(element, hidden), " ", toggle);
}
