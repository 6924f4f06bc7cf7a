// Permission checks that let the Access pages offer only the IAM actions that would be allowed.

import { mayIam } from "../../iam.js";
import { useLoaded } from "../../state/loading.js";

/**
 * Return whether each request is allowed. The list is empty until the server responds; if the check fails, all are offered.
 *
 * @param {import("../../iam.js").Question[]} questions
 * @returns {(boolean | undefined)[]}
 */
export function useMay(questions) {
  const { data = [], error } = useLoaded((signal) => mayIam(questions, signal), [JSON.stringify(questions)]);
  return error ? questions.map(() => true) : data;
}
