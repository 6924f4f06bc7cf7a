// The icon for an object, chosen by its file extension.

/** @type {[import("./icon.js").IconName, RegExp][]} */
const KINDS = [
  ["image", /\.(avif|bmp|gif|heic|ico|jpe?g|png|svg|tiff?|webp)$/i],
  ["video", /\.(avi|m4v|mkv|mov|mp4|mpe?g|webm)$/i],
  ["audio", /\.(aac|flac|m4a|mp3|ogg|opus|wav)$/i],
  ["archive", /\.(7z|bz2|gz|rar|tar|tgz|xz|zip|zst)$/i],
  ["code", /\.(css|go|html?|java|js|jsonl?|py|rs|sh|sql|toml|xml|ya?ml)$/i],
  ["text", /\.(csv|docx?|log|md|odt|pdf|rtf|tsv|txt)$/i],
];

/** @param {string} key */
export const fileIcon = (key) => KINDS.find(([, extensions]) => extensions.test(key))?.[0] ?? "file";
