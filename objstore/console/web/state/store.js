// A value that several parts of the page show, and that any of them may change.

import { useLayoutEffect, useState } from "../preact.js";

/**
 * @template T
 * @typedef {{get: () => T, set: (next: T | ((now: T) => T)) => void, watch: (listener: () => void) => () => void}} Store
 */

/**
 * @template T
 * @param {T} value
 * @returns {Store<T>}
 */
export function createStore(value) {
  /** @type {Set<() => void>} */
  const listeners = new Set();
  return {
    get: () => value,
    set(next) {
      const changed = typeof next === "function" ? /** @type {(now: T) => T} */ (next)(value) : next;
      if (changed === value) return;
      value = changed;
      for (const listener of [...listeners]) listener();
    },
    watch(listener) {
      listeners.add(listener);
      return () => void listeners.delete(listener);
    },
  };
}

/**
 * Return the value, and draw the component again when it changes.
 *
 * @template T
 * @param {Store<T>} store
 * @returns {T}
 */
export function useStore(store) {
  const [, redraw] = useState(0);
  // A layout effect subscribes at once. `useEffect` runs after the next paint and would miss changes until then.
  useLayoutEffect(() => store.watch(() => redraw((count) => count + 1)), [store]);
  return store.get();
}
