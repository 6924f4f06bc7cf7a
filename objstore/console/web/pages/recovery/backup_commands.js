// The sections of the Backups page that build commands. The console itself makes and restores no backup.

import { backupCommand, restoreBucketCommands, restoreStoreCommand } from "../../backups.js";
import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Field, Switch } from "../../parts/field.js";
import { h, useState } from "../../preact.js";
import { useSession } from "../../state/session.js";
import { t } from "../../texts.js";
import { BucketField } from "../common/bucket_field.js";

const EXAMPLE_DESTINATION = "/mnt/backup/objstore";
const EXAMPLE_SCRATCH = "/var/tmp/objstore-restored";

/**
 * Return the value of a field and its setter. It follows `initial` until the user edits it.
 *
 * @param {string} initial
 * @returns {[string, (value: string) => void]}
 */
function useDefault(initial) {
  const [edited, setEdited] = useState(/** @type {string | undefined} */ (undefined));
  return [edited ?? initial, setEdited];
}

/** @param {{name: string, children: string}} props */
const Command = ({ name, children }) =>
  h(
    "div",
    { class: "command" },
    h("code", null, children),
    h(Button, { kind: "quiet", icon: "copy", label: t("backups.copy", { name }), onClick: () => void copy(children) }),
  );

/** @param {{store: Api.Backups}} props */
export function BackUp({ store }) {
  const last = store.status.last_complete;
  const [to, setTo] = useDefault(last?.folder.replace(/[/\\][^/\\]*$/, "") || EXAMPLE_DESTINATION);
  const [names, setNames] = useDefault(last?.excluded_buckets.join(", ") ?? "");
  const [keep, setKeep] = useState("14");
  const [isOffSite, setOffSite] = useState(false);
  const excluded = names.split(/[\s,，]+/).filter(Boolean);
  return h(
    "section",
    { class: "move" },
    h("h2", null, t("backups.set-up")),
    h("p", null, t(store.peer_address ? "backups.set-up.cluster" : "backups.set-up.standalone")),
    h(
      "div",
      { class: "backup-fields" },
      h(Field, { label: t("backups.to"), hint: t("backups.to.about"), value: to, onInput: setTo, isCode: true }),
      h(Field, { label: t("backups.exclude"), hint: t("backups.exclude.about"), value: names, onInput: setNames, isCode: true }),
      h(Field, { label: t("backups.keep"), hint: t("backups.keep.about"), value: keep, onInput: setKeep, type: "number" }),
    ),
    h(Switch, { label: t("backups.off-site"), hint: t("backups.off-site.about"), checked: isOffSite, onChange: setOffSite }),
    h(Command, { name: t("backups.set-up"), children: backupCommand(store, { to: to || "FOLDER", excluded, keep, isOffSite }) }),
    h("p", { class: "quiet" }, t("backups.schedule")),
  );
}

/** @param {{store: Api.Backups}} props */
export function Restore({ store }) {
  const last = store.status.last_complete;
  const [folder, setFolder] = useDefault(last?.folder ?? "");
  const backup = folder || "BACKUP";
  return h(
    "section",
    { class: "move" },
    h("h2", null, t("backups.restore")),
    h(Field, { label: t("backups.from"), hint: t("backups.from.about"), value: folder, onInput: setFolder, isCode: true }),
    h("h3", null, t("backups.restore.store")),
    h("p", null, t(store.peer_address ? "backups.restore.cluster" : "backups.restore.standalone")),
    h(Command, { name: t("backups.restore.store"), children: restoreStoreCommand(store, backup) }),
    h(RestoreBucket, { backup, excluded: last?.folder === folder ? last.excluded_buckets : [] }),
  );
}

/** @param {{backup: string, excluded: string[]}} props `excluded`: the buckets that this backup is known to lack */
function RestoreBucket({ backup, excluded }) {
  const liveUrl = useSession()?.server.s3_url ?? "";
  const [name, setName] = useState("");
  const [prefix, setPrefix] = useState("");
  const [scratch, setScratch] = useState(EXAMPLE_SCRATCH);
  const bucket = name.trim() || "BUCKET";
  const commands = restoreBucketCommands({ backup, bucket, prefix, scratch: scratch || "DIR", liveUrl });
  const steps = /** @type {(keyof typeof commands)[]} */ (Object.keys(commands));
  return [
    h("h3", null, t("backups.restore.bucket")),
    h("p", null, t("backups.restore.bucket.about")),
    h(
      "div",
      { class: "backup-fields" },
      h(BucketField, { value: name, onInput: setName }),
      h(Field, { label: t("prefix"), hint: t("prefix.about"), value: prefix, onInput: setPrefix, isCode: true }),
      h(Field, { label: t("backups.scratch"), value: scratch, onInput: setScratch, isCode: true }),
    ),
    excluded.includes(bucket) && h("p", { class: "note warn", role: "alert" }, t("backups.restore.excluded")),
    h(
      "ol",
      { class: "backup-steps" },
      steps.map((step, at) =>
        h(
          "li",
          { key: step },
          h("p", null, t(`backup-step.${step}`)),
          h(Command, { name: t("backups.step", { number: at + 1 }), children: commands[step] }),
        ),
      ),
      h("li", null, t("backup-step.clean-up")),
    ),
  ];
}
