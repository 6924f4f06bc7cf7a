// Questions and small forms over the page. The browser keeps the focus inside, and gives it back.

import { h, useEffect, useId, useRef, useState } from "../preact.js";
import { createStore, useStore } from "../state/store.js";
import { t } from "../texts.js";
import { Button } from "./button.js";
import { explain } from "./failure.js";
import { say } from "./toast.js";

/** @typedef {import("../preact.js").ComponentChildren} Children */
/** @typedef {{id: number, content: Children}} Opened */

const opened = createStore(/** @type {Opened[]} */ ([]));
let count = 0;

/**
 * Open a dialog. Its content is a `Dialog`, which is told how to close itself.
 *
 * @param {(close: () => void) => Children} draw
 */
export function openDialog(draw) {
  count += 1;
  const id = count;
  const close = () => opened.set((all) => all.filter((one) => one.id !== id));
  opened.set((all) => [...all, { id, content: draw(close) }]);
}

/** A dialog's `run` returns this to keep the dialog open, for example behind a second one. */
export const STAY_OPEN = Symbol("stay open");

/** All dialogs that are open. */
export const Dialogs = () => useStore(opened).map(({ id, content }) => h("div", { key: id }, content));

/**
 * A dialog with a form. While its action runs, the button waits; an error is said inside and leaves everything as it was typed.
 * An editor sets `isUnchanged` while it shows what was loaded: submitting then closes the dialog and sends nothing.
 *
 * @param {{title: string, close: () => void, action?: string, isDanger?: boolean, isReady?: boolean, isWide?: boolean,
 *   isUnchanged?: boolean, run?: () => unknown, children?: Children}} props
 */
export function Dialog({ title, close, action, isDanger = false, isReady = true, isWide = false, isUnchanged, run, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [isRunning, setRunning] = useState(false);
  const [error, setError] = useState("");
  const heading = useId();
  useEffect(() => {
    const before = document.activeElement;
    element.current?.showModal();
    return () => before instanceof HTMLElement && before.isConnected && before.focus();
  }, []);
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (isRunning || !isReady) return;
    setRunning(true);
    setError("");
    try {
      if (!isUnchanged && (await run?.()) === STAY_OPEN) setRunning(false);
      else close();
    } catch (failure) {
      if (!element.current?.isConnected) say(explain(failure), { isError: true }); // the user closed the dialog
      setError(explain(failure));
      setRunning(false);
    }
  };
  return h(
    "dialog",
    { ref: element, class: isWide ? "wide" : "", "aria-labelledby": heading, onClose: close },
    h(
      "form",
      { onSubmit: submit },
      h(
        "header",
        null,
        h("h2", { id: heading }, title),
        h(Button, { kind: "quiet", icon: "close", label: t("close"), onClick: close }),
      ),
      h("div", { class: "dialog-body" }, children, error && h("p", { class: "note bad", role: "alert" }, error)),
      h(
        "footer",
        null,
        h(Button, { onClick: close }, action ? t("cancel") : t("close")),
        action &&
          h(
            Button,
            { type: "submit", kind: isDanger ? "danger" : "main", disabled: isRunning || !isReady },
            isRunning ? t("working") : action,
          ),
      ),
    ),
  );
}
