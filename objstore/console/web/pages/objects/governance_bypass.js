// The Object Lock part of the dialogs that delete versions. Governance retention is bypassed only if the user turns that on.

import { IncompleteError } from "../../deletion.js";
import { readLock } from "../../object_lock.js";
import { Switch } from "../../parts/field.js";
import { useAllowed } from "../../permissions.js";
import { h, useState } from "../../preact.js";
import { isLocked } from "../../request.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";

export const BYPASS = "s3:BypassGovernanceRetention";

/**
 * Offer the bypass from the start in a bucket with Object Lock, or else after a locked version has been met.
 *
 * @param {string} bucket
 * @param {import("../../permissions.js").Scope} scope
 * @param {boolean} isBulk whether many versions are deleted; otherwise the bypass is offered only after a failure
 */
export function useBypass(bucket, scope, isBulk) {
  const hasLock = Boolean(useLoaded(async (signal) => isBulk && readLock(bucket, signal), [bucket]).data);
  const can = useAllowed(bucket, scope, [BYPASS]);
  const [wasBlocked, setBlocked] = useState(false);
  const [isOn, setOn] = useState(false);
  return {
    controls: [
      hasLock && h("p", { class: "note warn" }, t("delete.locked-bucket")),
      (hasLock || wasBlocked) &&
        (can(BYPASS)
          ? h(Switch, { label: t("bypass"), hint: t("bypass.deletion"), checked: isOn, onChange: setOn })
          : h("p", { class: "quiet" }, t("bypass.denied"))),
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
