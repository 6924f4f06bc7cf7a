// The API client of the Backups page, and the commands that it offers.

import { shellWord } from "./commands.js";
import { ask } from "./request.js";

const RESTIC = "ln -sfnr . ../latest && cd ../latest && restic backup --tag objstore --ignore-ctime .";
const SCRATCH_ADDRESS = "127.0.0.1:9010";
const SCRATCH_CONSOLE_ADDRESS = "127.0.0.1:9011";

/** @param {AbortSignal} [signal] */
export const readBackups = (signal) => /** @type {Promise<Api.Backups>} */ (ask("GET", "api/v1/backups", undefined, signal));

/** @param {string[]} words */
const command = (...words) => ["objstore-node", ...words].map(shellWord).join(" ");

/**
 * @param {string} option
 * @param {string[]} values
 */
const repeated = (option, values) => values.flatMap((value) => [option, value]);

/**
 * Return a path that a command cannot take for an option.
 *
 * @param {string} path
 */
const operand = (path) => (path.startsWith("-") ? `./${path}` : path);

/**
 * @param {Api.Backups} store
 * @param {{to: string, excluded: string[], keep: string, isOffSite: boolean}} choices
 */
export function backupCommand(store, { to, excluded, keep, isOffSite }) {
  const source = store.peer_address
    ? ["--peer-address", store.peer_address, "--cluster-secret-file", store.cluster_secret_file || "cluster.key"]
    : [...store.directories, ...repeated("--catalog-dir", store.catalog_directories), "--one-copy"];
  const afterwards = [...(keep ? ["--keep", keep] : []), ...(isOffSite ? ["--then", RESTIC] : [])];
  return command("backup", ...source, "--to", to, ...repeated("--exclude-bucket", excluded), ...afterwards);
}

/**
 * The backup of a cluster becomes a standalone store, so it is not restored to the directories of a node.
 *
 * @param {Api.Backups} store
 * @param {string} backup
 */
export function restoreStoreCommand(store, backup) {
  const directories = store.peer_address ? ["/mnt/restored"] : store.directories;
  const targets = [...repeated("--to", directories), ...repeated("--catalog-dir", store.catalog_directories)];
  return command("restore", operand(backup), ...targets);
}

/**
 * Return the steps that bring one bucket back, through a temporary store.
 *
 * @param {{backup: string, bucket: string, prefix: string, scratch: string, liveUrl: string}} choices
 */
export function restoreBucketCommands({ backup, bucket, prefix, scratch, liveUrl }) {
  const part = ["--bucket", bucket, ...(prefix ? ["--prefix", prefix] : [])];
  // The journal of an earlier recovery would skip the versions that were deleted again.
  const journal = `${scratch}/import-${bucket}.db`;
  return {
    extract: command("restore", operand(backup), ...part, "--to", scratch),
    serve: command("serve", operand(scratch), "--address", SCRATCH_ADDRESS, "--console-address", SCRATCH_CONSOLE_ADDRESS),
    import: command("import", `http://${SCRATCH_ADDRESS}/${bucket}`, "--to", liveUrl, "--no-delete", "--journal", journal),
  };
}
