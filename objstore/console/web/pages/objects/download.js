// Downloads of single objects from listings.

import { explain } from "../../parts/failure.js";
import { say } from "../../parts/toast.js";
import { address, headObject } from "../../s3.js";
import { t } from "../../texts.js";

/**
 * Report why an object cannot be downloaded. It runs beside the download, because browsers do not show the server's error.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 */
export const checkDownload = (bucket, key, version) =>
  void headObject(bucket, key, version).catch((error) => say(explain(error), { isError: true }));

/**
 * Return the menu item that downloads an object.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 * @returns {import("../../parts/menu.js").Action}
 */
export const downloadAction = (bucket, key, version) => ({
  text: t("download"),
  icon: "download",
  href: address(bucket, key, { versionId: version }),
  download: true,
  run: () => checkDownload(bucket, key, version),
});
