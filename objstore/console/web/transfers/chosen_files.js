// Files and folders that were dropped or chosen, each with its way below the folder that it goes to.

/** @typedef {{path: string, file: File}} Chosen */

/**
 * Return everything that was dropped. Folders are read to their end: browsers hand out 100 entries a call.
 *
 * @param {DataTransfer} dropped
 * @returns {Promise<Chosen[]>}
 */
export async function droppedFiles(dropped) {
  // The list is empty after the first pause, so all entries are taken before it.
  const entries = [...dropped.items].flatMap((item) => item.webkitGetAsEntry() ?? []);
  const found = await Promise.all(entries.map((entry) => filesOf(entry, "")));
  return found.flat();
}

/**
 * @param {FileSystemEntry} entry
 * @param {string} above
 * @returns {Promise<Chosen[]>}
 */
async function filesOf(entry, above) {
  const path = above + entry.name;
  if (entry.isFile) {
    const file = await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject));
    return [{ path, file }];
  }
  const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
  /** @type {Chosen[]} */
  const found = [];
  for (;;) {
    const entries = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (!entries.length) break;
    for (const one of entries) found.push(...(await filesOf(one, `${path}/`)));
  }
  // An empty folder is an object, too, or it would vanish.
  return found.length ? found : [{ path: `${path}/`, file: new File([], entry.name) }];
}

/**
 * @param {FileList | null} files of an `<input type="file">`
 * @returns {Chosen[]}
 */
export const chosenFiles = (files) => [...(files ?? [])].map((file) => ({ path: file.webkitRelativePath || file.name, file }));
