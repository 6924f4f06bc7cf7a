// Uploads in parts that outlive the page: the browser remembers which file belongs to which, never its content and no key.

/**
 * @typedef {object} Remembered
 * @property {string} id the upload's id at the server
 * @property {string} bucket
 * @property {string} key
 * @property {string} name of the file
 * @property {number} size
 * @property {number} modified the file's date, in milliseconds
 * @property {number} partSize
 */

const NAME = "objstore";
const TABLE = "uploads";

/** @returns {Promise<IDBDatabase>} */
function open() {
  return new Promise((resolve, reject) => {
    const request = indexedDB.open(NAME, 1);
    request.onupgradeneeded = () => request.result.createObjectStore(TABLE, { keyPath: "id" });
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}

/**
 * Do one thing with the table. Browsers without a memory (private windows of some) upload all the same.
 *
 * @template T
 * @param {IDBTransactionMode} mode
 * @param {(table: IDBObjectStore) => IDBRequest<T>} action
 * @returns {Promise<T | undefined>}
 */
async function withTable(mode, action) {
  try {
    const database = await open();
    return await new Promise((resolve, reject) => {
      const request = action(database.transaction(TABLE, mode).objectStore(TABLE));
      request.onsuccess = () => resolve(request.result);
      request.onerror = () => reject(request.error);
    }).finally(() => database.close());
  } catch {
    return undefined;
  }
}

/** @param {Remembered} upload */
export const remember = (upload) => withTable("readwrite", (table) => table.put(upload));

/** @param {string} id */
export const forget = (id) => withTable("readwrite", (table) => table.delete(id));

/** @returns {Promise<Remembered[]>} */
export const allRemembered = async () =>
  /** @type {Remembered[]} */ ((await withTable("readonly", (table) => table.getAll())) ?? []);

/**
 * Tell whether a file is, by name, size and date, the one that an upload was begun with.
 *
 * @param {Remembered} upload
 * @param {File} file
 */
export const isSameFile = (upload, file) =>
  upload.name === file.name && upload.size === file.size && upload.modified === file.lastModified;
