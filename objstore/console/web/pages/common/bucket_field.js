// The choice of the bucket for "one bucket" permissions. The server defines those permissions.

import { listBuckets } from "../../admin.js";
import { quoted } from "../../format.js";
import { readBucketPermissions } from "../../iam.js";
import { Field } from "../../parts/field.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";

/**
 * Return the policies for a bucket. Throws if it does not exist.
 *
 * @param {string} bucket
 */
export async function permissionsOn(bucket) {
  const found = await readBucketPermissions(bucket.trim());
  if (!found.exists) throw new Error(t("rights.no-bucket", { name: quoted(bucket.trim()) }));
  return found;
}

/**
 * It suggests the buckets that the user can list, and accepts the names of others.
 *
 * @param {{value: string, onInput: (value: string) => void}} props
 */
export function BucketField({ value, onInput }) {
  const { data } = useLoaded((signal) => listBuckets({}, signal), []);
  const suggestions = data?.buckets.map(({ name }) => name) ?? [];
  return h(Field, { label: t("bucket"), value, onInput, suggestions, placeholder: t("rights.choose-bucket"), required: true });
}
