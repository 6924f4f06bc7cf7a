// Signing in: as a page, and over the page when a session has ended.

import { visible } from "../../format.js";
import { Button } from "../../parts/button.js";
import { explain } from "../../parts/failure.js";
import { Field } from "../../parts/field.js";
import { Mark } from "../../parts/icon.js";
import { h, useEffect, useId, useRef, useState } from "../../preact.js";
import { RequestError } from "../../request.js";
import { usePlace } from "../../router.js";
import { useRepeated } from "../../state/polling.js";
import { resumeSession, signIn, useSession } from "../../state/session.js";
import { LANGUAGES, speak, t } from "../../texts.js";
import { allTransfers } from "../../transfers/queue.js";

const LOOPBACK = /^(localhost|127\.\d+\.\d+\.\d+|\[::1\])$/;
const RESUME_MS = 5000;

export function SignIn() {
  const { server, issuers = [], has_ldap: hasLdap } = useSession() ?? {};
  const { problem } = usePlace().query;
  const isOpen = location.protocol === "http:" && !LOOPBACK.test(location.hostname);
  useEffect(() => {
    document.title = `${t("sign-in")} · objstore`;
  });
  return h(
    "main",
    { class: "sign-in" },
    h(
      "div",
      { class: "card" },
      h("h1", null, h(Mark, null), "objstore"),
      h("p", { class: "quiet" }, t(hasLdap ? "sign-in.ldap" : "sign-in.about")),
      isOpen && h("p", { class: "note warn" }, t("sign-in.open")),
      server?.has_dev_keys && h("p", { class: "note" }, t("sign-in.dev")),
      problem && h("p", { class: "note bad", role: "alert" }, explain(new RequestError(problem, ""))),
      h(Form, null),
      issuers.length > 0 && h(Issuers, { issuers }),
    ),
    h(
      "p",
      { class: "languages" },
      Object.entries(LANGUAGES).map(([name, text]) =>
        h(
          "button",
          {
            type: "button",
            class: "link",
            lang: name,
            key: name,
            "aria-pressed": name === document.documentElement.lang,
            onClick: () => void speak(name),
          },
          text,
        ),
      ),
    ),
  );
}

/**
 * A sign-in button for each OIDC provider.
 *
 * @param {{issuers: import("../../state/session.js").Issuer[], target?: string}} props
 */
const Issuers = ({ issuers, target }) =>
  h(
    "div",
    { class: "issuers" },
    issuers.map(({ id, name }) => {
      const page = location.href.replace(/[?#].*$/, "").replace(/[^/]*$/, "");
      const query = new URLSearchParams({ issuer: id, page, place: location.hash.replace(/\?problem=.*/, "") });
      const href = `session/openid/start?${query}`;
      return h("a", { class: "button plain", key: id, href, target }, t("sign-in.with", { name: visible(name) }));
    }),
  );

function Form() {
  const hasLdap = useSession()?.has_ldap;
  const [accessKey, setAccessKey] = useState("");
  const [secretKey, setSecretKey] = useState("");
  const [isRunning, setRunning] = useState(false);
  const [error, setError] = useState("");
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (isRunning) return;
    setRunning(true);
    setError("");
    try {
      await signIn(accessKey.trim(), hasLdap ? secretKey : secretKey.trim());
    } catch (failure) {
      const isWrong = hasLdap && failure instanceof RequestError && failure.code === "InvalidCredentials";
      setError(isWrong ? t("sign-in.ldap.wrong") : explain(failure));
      setRunning(false);
    }
  };
  return h(
    "form",
    { onSubmit: submit },
    h(Field, {
      label: t(hasLdap ? "sign-in.ldap.name" : "access-key"),
      value: accessKey,
      onInput: setAccessKey,
      autocomplete: "username",
      autofocus: true,
      required: true,
    }),
    h(Field, {
      label: t(hasLdap ? "sign-in.ldap.password" : "secret-key"),
      value: secretKey,
      onInput: setSecretKey,
      type: "password",
      autocomplete: "current-password",
      required: true,
    }),
    error && h("p", { class: "note bad", role: "alert" }, error),
    h(Button, { type: "submit", kind: "main", disabled: isRunning }, isRunning ? t("working") : t("sign-in")),
  );
}

const resume = () => resumeSession().catch(() => undefined);

/** The sign-in dialog for an expired session. The page keeps its state, and uploads resume afterward. */
export function EndedSession() {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const heading = useId();
  useEffect(() => element.current?.showModal(), []);
  useRepeated(resume, RESUME_MS);
  const { issuers = [] } = useSession() ?? {};
  const isUploading = allTransfers().some(({ state }) => state !== "done");
  return h(
    "dialog",
    { ref: element, "aria-labelledby": heading, onCancel: (/** @type {Event} */ event) => event.preventDefault() },
    h("header", null, h("h2", { id: heading }, t("session-ended"))),
    h(
      "div",
      { class: "dialog-body" },
      h("p", null, t("session-ended.about")),
      h(Form, null),
      issuers.length > 0 && [
        h(Issuers, { issuers, target: isUploading ? "_blank" : undefined }),
        isUploading && h("p", { class: "quiet" }, t("session-ended.new-tab")),
      ],
    ),
  );
}
