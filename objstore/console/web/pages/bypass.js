// The Object Lock part of the dialogs that delete versions. Governance retention is bypassed only if the user turns that on.

import { IncompleteError } from "../deletion.js";
import { readLock } from "../object_lock.js";
import { Switch } from "../parts/field.js";
import { h, useState } from "../preact.js";
import { isLocked } from "../request.js";
import { useLoaded } from "../state/loading.js";
import { t } from "../texts.js";

/**
 * Offer the bypass from the start in a bucket with Object Lock, or else after a locked version has been met.
 *
 * @param {string} [bucket] omit it to offer the bypass only after a failure
 */
export function useBypass(bucket) {
  const hasLock = Boolean(useLoaded(async (signal) => bucket && readLock(bucket, signal), [bucket]).data);
  const [wasBlocked, setBlocked] = useState(false);
  const [isOn, setOn] = useState(false);
  return {
    controls: [
      hasLock && h("p", { class: "note warn" }, t("delete.locked-bucket")),
      (hasLock || wasBlocked) && h(Switch, { label: t("bypass"), hint: t("bypass.deletion"), checked: isOn, onChange: setOn }),
    ],
    /**
     * @template T
     * @param {(how: {bypassesGovernance: boolean}) => Promise<T>} remove
     */
    attempt: (remove) =>
      remove({ bypassesGovernance: isOn }).catch((error) => {
        if (isLocked(error) || (error instanceof IncompleteError && error.hasLocked)) setBlocked(true);
        throw error;
      }),
  };
}
