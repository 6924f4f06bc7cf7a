// What a page asks the server for: loading, there, failed, and old while the next answer is under way.

import { useCallback, useEffect, useRef, useState } from "../preact.js";
import { RequestError } from "../request.js";
import { hasEnded } from "./session.js";
import { useStore } from "./store.js";

/**
 * @template T
 * @typedef {{data: T | undefined, error: Error | undefined, isLoading: boolean, at: Date | undefined,
 *   reload: () => Promise<void>}} Loaded
 */

const NOT_LOADED = { data: undefined, error: undefined, isLoading: true, at: undefined };

/**
 * Load when the dependencies change. A response that arrives after a newer request has started is dropped. The data stays
 * visible during a reload, but is never returned for other dependencies than those for which it was loaded.
 *
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {unknown[]} question
 * @returns {Loaded<T>}
 */
export function useLoaded(load, question) {
  const [state, setState] = useState(
    /** @type {Omit<Loaded<T>, "reload"> & {question: unknown[]}} */ ({ ...NOT_LOADED, question }),
  );
  const running = useRef(/** @type {AbortController | undefined} */ (undefined));
  const newest = useRef({ load, question });
  newest.current = { load, question };
  const ask = useCallback(async (/** @type {boolean} */ keep) => {
    running.current?.abort();
    const control = new AbortController();
    running.current = control;
    const { load, question } = newest.current;
    setState((old) => (keep && isSame(old.question, question) ? { ...old, isLoading: true } : { ...NOT_LOADED, question }));
    try {
      const data = await load(control.signal);
      if (!control.signal.aborted) setState({ data, error: undefined, isLoading: false, at: new Date(), question });
    } catch (error) {
      if (!control.signal.aborted) setState((old) => ({ ...old, error: /** @type {Error} */ (error), isLoading: false }));
    }
  }, []);
  useEffect(() => {
    void ask(false);
    return () => running.current?.abort();
  }, question);
  // What was refused because the session had ended is asked again after signing in.
  const isOver = useStore(hasEnded);
  useEffect(() => {
    if (!isOver && state.error instanceof RequestError && state.error.code === "SessionEnded") void ask(true);
  }, [isOver]);
  const reload = useCallback(() => ask(true), [ask]);
  // The effect above runs after the page has been drawn, so the first render with new dependencies still has the old state.
  return { ...(isSame(state.question, question) ? state : NOT_LOADED), reload };
}

/**
 * @param {unknown[]} one
 * @param {unknown[]} other
 */
const isSame = (one, other) => one.length === other.length && one.every((value, index) => Object.is(value, other[index]));
