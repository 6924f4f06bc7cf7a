// How one file gets to the server: small ones by one request, others in parts, of which only the missing ones are sent.

import { RequestError, send } from "../request.js";
import { address } from "../s3.js";
import { checksumOf, FileChangedError } from "./checksums.js";
import { allRemembered, forget, isSameFile, remember } from "./resumable_uploads.js";
import { beginUpload, completeUpload, listParts, sendPart } from "./parts.js";
import { patiently } from "./retry.js";
import { inTurn } from "./slots.js";

/** Up to here a file is one request. Each part is at least as large. */
export const PART_BYTES = 16 * 1024 * 1024;
/** S3 takes 10,000 parts; the rest is room for a mistake. */
const PARTS_AIM = 9000;
/** Parts of one file under way at a time; all files together have `slots.js`. */
const PARTS_AT_A_TIME = 4;
/** Stored parts whose checksums are compared with the file before an upload goes on. */
const PARTS_COMPARED = 3;

/**
 * @typedef {object} Job what is to be sent, and whom to tell
 * @property {string} bucket
 * @property {string} key
 * @property {File} file
 * @property {boolean} mayReplace
 * @property {AbortSignal} signal
 * @property {(bytes: number) => void} sent called with all bytes that are there or on their way
 * @property {(error: RequestError | undefined) => void} waits
 */

/** @param {number} size */
export const partSizeOf = (size) => Math.max(PART_BYTES, Math.ceil(size / PARTS_AIM / 65_536) * 65_536);

/** @param {Job} job */
export async function upload(job) {
  if (job.file.size <= PART_BYTES) await uploadWhole(job);
  else await uploadInParts(job);
}

/** @param {Job} job */
async function uploadWhole({ bucket, key, file, mayReplace, signal, sent, waits }) {
  const checksum = await checksumOf(file);
  /** @type {Record<string, string>} */
  const headers = { "Content-Type": file.type || "application/octet-stream", "x-amz-checksum-crc32c": checksum };
  if (!mayReplace) headers["If-None-Match"] = "*";
  const put = () => send({ method: "PUT", path: address(bucket, key), headers, body: file, signal, onProgress: sent });
  let tries = 0;
  await patiently(
    () =>
      inTurn(async () => {
        tries += 1;
        try {
          await put();
        } catch (error) {
          // The answer to the first try may have been lost: what is there now is this very file.
          if (!(tries > 1 && isConflict(error) && (await isStored(bucket, key, checksum)))) throw error;
        }
      }),
    signal,
    waits,
  );
}

/** @param {unknown} error */
export const isConflict = (error) =>
  error instanceof RequestError && (error.status === 412 || error.code === "ConditionalRequestConflict");

/**
 * @param {string} bucket
 * @param {string} key
 * @param {string} checksum
 */
async function isStored(bucket, key, checksum) {
  const answer = await send({ method: "HEAD", path: address(bucket, key), headers: { "x-amz-checksum-mode": "ENABLED" } });
  return answer.getResponseHeader("x-amz-checksum-crc32c") === checksum;
}

/** @param {Job} job */
async function uploadInParts(job) {
  const { bucket, key, file, signal, waits } = job;
  if (!job.mayReplace) await refuseExisting(job);
  const known = (await allRemembered()).find((one) => one.bucket === bucket && one.key === key && isSameFile(one, file));
  const found = known && (await storedParts(job, known));
  const partSize = found && known ? known.partSize : partSizeOf(file.size);
  const id =
    found && known
      ? known.id
      : await patiently(() => beginUpload(bucket, key, file.type || "application/octet-stream", signal), signal, waits);
  if (!found) await remember({ id, bucket, key, name: file.name, size: file.size, modified: file.lastModified, partSize });
  const parts = await sendMissing(job, id, partSize, found ?? []);
  await patiently(() => completeUpload({ bucket, key, id, parts, mayReplace: job.mayReplace, signal }), signal, waits);
  await forget(id);
}

/**
 * Ask before hours of sending, not after them.
 *
 * @param {Job} job
 */
async function refuseExisting({ bucket, key, signal, waits }) {
  const exists = await patiently(
    () =>
      send({ method: "HEAD", path: address(bucket, key), signal }).then(
        () => true,
        (error) => {
          if (error instanceof RequestError && [403, 404].includes(error.status)) return false;
          throw error;
        },
      ),
    signal,
    waits,
  );
  if (exists) throw new RequestError("PreconditionFailed", "", { status: 412 });
}

/**
 * Return the parts that are there, when they are those of this file; nothing when the server has forgotten the upload.
 *
 * @param {Job} job
 * @param {import("./resumable_uploads.js").Remembered} known
 */
async function storedParts({ bucket, key, file, signal, waits }, { id, partSize }) {
  let parts;
  try {
    parts = await patiently(() => listParts(bucket, key, id, signal), signal, waits);
  } catch (error) {
    if (!(error instanceof RequestError) || error.code !== "NoSuchUpload") throw error;
    await forget(id);
    return undefined;
  }
  const compared = [...new Set([0, parts.length >> 1, parts.length - 1])]
    .slice(0, PARTS_COMPARED)
    .flatMap((at) => parts[at] ?? []);
  for (const { number, checksum } of compared) {
    if ((await checksumOf(pieceOf(file, number, partSize))) !== checksum) throw new FileChangedError("another content");
  }
  return parts;
}

/**
 * @param {File} file
 * @param {number} number
 * @param {number} partSize
 */
const pieceOf = (file, number, partSize) => file.slice((number - 1) * partSize, number * partSize);

/**
 * @param {Job} job
 * @param {string} id
 * @param {number} partSize
 * @param {import("./parts.js").Part[]} stored
 */
async function sendMissing({ bucket, key, file, signal, sent, waits }, id, partSize, stored) {
  const parts = [...stored];
  const present = new Set(stored.map(({ number }) => number));
  const count = Math.ceil(file.size / partSize);
  const missing = Array.from({ length: count }, (_, at) => at + 1).filter((number) => !present.has(number));
  /** @type {Map<number, number>} */
  const underWay = new Map();
  const tell = () =>
    sent(parts.reduce((sum, { size }) => sum + size, 0) + [...underWay.values()].reduce((sum, bytes) => sum + bytes, 0));
  const onePart = async (/** @type {number} */ number) => {
    const blob = pieceOf(file, number, partSize);
    const checksum = await checksumOf(blob);
    const onProgress = (/** @type {number} */ bytes) => (underWay.set(number, Math.min(bytes, blob.size)), tell());
    const part = await sendPart({ bucket, key, id, number, blob, checksum, signal, onProgress }).finally(() =>
      underWay.delete(number),
    );
    parts.push(part);
    tell();
  };
  const worker = async () => {
    for (let number = missing.shift(); number !== undefined; number = missing.shift()) {
      const next = number;
      await patiently(() => inTurn(() => onePart(next)), signal, waits);
    }
  };
  tell();
  await Promise.all(Array.from({ length: PARTS_AT_A_TIME }, worker));
  return parts;
}
