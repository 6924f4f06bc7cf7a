// The dialog in which a user who signs in by name changes the password, which is also the secret of that access key.

import { quoted } from "../../format.js";
import { changePassword } from "../../iam.js";
import { Dialog } from "../../parts/dialog.js";
import { Field } from "../../parts/field.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { session, signIn } from "../../state/session.js";
import { t } from "../../texts.js";

const PASSWORD = /^\S.{6,126}\S$/u;

/** @param {{name: string, isDeclared?: boolean, close: () => void}} props */
export function ChangePassword({ name, isDeclared, close }) {
  const [current, setCurrent] = useState("");
  const [next, setNext] = useState("");
  const [again, setAgain] = useState("");
  const run = async () => {
    await changePassword({ current, new: next });
    say(t("password.changed"));
    // The change has ended a session that began with the password. If this sign-in fails, the next request asks for another.
    if (session.get()?.user?.access_key === name) await signIn(name, next).catch(() => undefined);
  };
  const isReady = Boolean(current) && PASSWORD.test(next) && next === again;
  const secret = { type: "password", autocomplete: "new-password" };
  return h(
    Dialog,
    { title: t("password.change"), action: t("save"), close, run, isReady },
    h("p", null, t("password.about", { name: quoted(name) })),
    isDeclared && h("p", { class: "note" }, t("key.declared.about")),
    h(Field, {
      ...secret,
      label: t("password.current"),
      value: current,
      onInput: setCurrent,
      autocomplete: "current-password",
      autofocus: true,
    }),
    h(Field, { ...secret, label: t("password.new"), value: next, onInput: setNext, hint: t("password.rule") }),
    h(Field, {
      ...secret,
      label: t("password.again"),
      value: again,
      onInput: setAgain,
      problem: next.startsWith(again) ? "" : t("password.differs"),
    }),
  );
}
