// Looking again, as long as somebody looks: a hidden tab asks nothing.

import { useCallback, useEffect } from "../preact.js";
import { isDenial } from "../request.js";

/**
 * Repeat an action while the page is visible, and at once when it is again.
 *
 * @param {() => unknown} action
 * @param {number} milliseconds
 */
export function useRepeated(action, milliseconds) {
  useEffect(() => {
    const look = () => document.visibilityState === "visible" && action();
    const timer = setInterval(look, milliseconds);
    document.addEventListener("visibilitychange", look);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", look);
    };
  }, [action, milliseconds]);
}

/**
 * Reload periodically. It never interrupts a slow request, and stops after an error that a retry cannot fix.
 *
 * @param {import("./loading.js").Loaded<unknown>} loaded
 * @param {number} milliseconds
 */
export function usePolling({ isLoading, error, reload }, milliseconds, isOn = true) {
  const isPaused = !isOn || isLoading || isDenial(error);
  useRepeated(
    useCallback(() => isPaused || reload(), [isPaused, reload]),
    milliseconds,
  );
}
