// Permission checks that let pages hide the actions that would be denied.

import { mayI } from "../admin.js";
import { useLoaded } from "./loading.js";

/**
 * Return the user's permissions. Until the server responds, all actions are offered.
 *
 * @param {string} bucket
 * @param {{key: string} | {prefix: string}} target an object, or a folder in which some key must be allowed
 */
export function useRights(bucket, target) {
  const questions = [
    { action: "s3:PutObject", bucket, ...target },
    { action: "s3:DeleteObject", bucket, ...target },
    { action: "s3:PutBucketPolicy", bucket },
    { action: "s3:PutObject", bucket, key: "prefix" in target ? `${target.prefix}*/` : target.key },
  ];
  const { data = [true, true, true, true] } = useLoaded((signal) => mayI(questions, signal), [bucket, JSON.stringify(target)]);
  const [mayWrite, mayDelete, mayChange, mayCreateFolder] = data;
  return { mayWrite, mayDelete, mayChange, mayCreateFolder };
}
