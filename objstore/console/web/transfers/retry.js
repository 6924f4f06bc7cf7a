// Trying again: for ever while the cause may pass by itself, longer apart each time, at once when the network is back.

import { RequestError } from "../request.js";
import { hasEnded } from "../state/session.js";

const FIRST_MS = 500;
const LONGEST_MS = 30_000;

/**
 * @param {number} milliseconds
 * @param {AbortSignal} signal
 */
function pause(milliseconds, signal) {
  return new Promise((resolve, reject) => {
    const end = () => {
      clearTimeout(timer);
      removeEventListener("online", end);
      signal.removeEventListener("abort", end);
      if (signal.aborted) reject(new DOMException("aborted", "AbortError"));
      else resolve(undefined);
    };
    const timer = setTimeout(end, milliseconds);
    addEventListener("online", end);
    signal.addEventListener("abort", end);
  });
}

/** @param {AbortSignal} signal */
async function untilSignedIn(signal) {
  while (hasEnded.get()) await pause(FIRST_MS, signal);
}

/**
 * Repeat an action until it works, is stopped, or fails for a reason that stays.
 *
 * @template T
 * @param {() => Promise<T>} action
 * @param {AbortSignal} signal
 * @param {(error: RequestError | undefined) => void} tell called with the cause while it waits
 * @returns {Promise<T>}
 */
export async function patiently(action, signal, tell) {
  for (let wait = FIRST_MS; ; wait = Math.min(wait * 2, LONGEST_MS)) {
    try {
      const result = await action();
      tell(undefined);
      return result;
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      if (error.code === "SessionEnded") {
        tell(error);
        await untilSignedIn(signal);
      } else if (error.isPassing) {
        tell(error);
        await pause(wait * (0.75 + Math.random() / 2), signal);
      } else throw error;
    }
  }
}
