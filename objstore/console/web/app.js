// The application frame: navigation, account menu and the open page.

import { Button } from "./parts/button.js";
import { Dialog, Dialogs, openDialog } from "./parts/dialog.js";
import { Failure } from "./parts/failure.js";
import { Icon, Mark } from "./parts/icon.js";
import { Menu } from "./parts/menu.js";
import { Waiting } from "./parts/page.js";
import { say, Toasts } from "./parts/toast.js";
import { Fragment, h, useEffect, useRef, useState } from "./preact.js";
import { href, usePlace } from "./router.js";
import { areKeysOn, KeysHelp, useKeys } from "./keyboard.js";
import { Dock } from "./pages/uploads/progress_panel.js";
import { Notice } from "./pages/monitoring/health_banner.js";
import { EndedSession, SignIn } from "./pages/identities/sign_in.js";
import { hasEnded, isCluster, may, readSession, signOut, useSession } from "./state/session.js";
import { useStore } from "./state/store.js";
import { applyTheme, theme } from "./state/theme.js";
import { LANGUAGES, loadPageTexts, speak, t, useLanguage } from "./texts.js";

/** @typedef {import("./router.js").Place} Place */
/** @typedef {(props: {place: Place}) => import("./preact.js").ComponentChildren} Page */

/** @type {Record<string, () => Promise<{Page: Page}>>} */
const PAGES = {
  overview: () => import("./pages/monitoring/overview.js"),
  buckets: () => import("./pages/buckets/bucket_list.js"),
  browse: () => import("./pages/objects/object_list.js"),
  object: () => import("./pages/objects/object_details.js"),
  settings: () => import("./pages/bucket_settings/settings_page.js"),
  keys: () => import("./pages/access_keys/my_keys.js"),
  people: () => import("./pages/identities/user_list.js"),
  person: () => import("./pages/identities/user_details.js"),
  group: () => import("./pages/identities/group_details.js"),
  policies: () => import("./pages/policies/policy_list.js"),
  refused: () => import("./pages/policies/denied_requests.js"),
  shares: () => import("./pages/objects/share_links.js"),
  cluster: () => import("./pages/store/drives_and_nodes.js"),
  activity: () => import("./pages/store/background_jobs.js"),
  scrub: () => import("./pages/store/scrub.js"),
  snapshots: () => import("./pages/recovery/snapshot_summary.js"),
  backups: () => import("./pages/recovery/backups.js"),
  "master-keys": () => import("./pages/store/master_keys.js"),
  targets: () => import("./pages/replication/targets.js"),
  imports: () => import("./pages/replication/imports.js"),
  tables: () => import("./pages/buckets/iceberg_tables.js"),
  metrics: () => import("./pages/monitoring/metrics.js"),
  compression: () => import("./pages/buckets/compression.js"),
  load: () => import("./pages/monitoring/load_and_limits.js"),
  transfers: () => import("./pages/uploads/upload_list.js"),
};

/**
 * @typedef {{page: string, icon: import("./parts/icon.js").IconName, text: import("./texts.js").TextKey, also?: string[],
 *   action?: string, ofSeveral?: import("./texts.js").TextKey}} MenuEntry `ofSeveral`: the text of a cluster
 */
/** @satisfies {Record<string, MenuEntry[]>} The groups are those of `objstore-node --help`. */
const MENU = {
  run: [
    { page: "overview", icon: "home", text: "nav.overview" },
    { page: "metrics", icon: "metrics", text: "nav.metrics", action: "objstore:GetMetrics" },
    { page: "load", icon: "sort", text: "nav.load", action: "objstore:GetLoad" },
  ],
  buckets: [
    { page: "buckets", icon: "bucket", text: "nav.buckets", also: ["browse", "object", "settings"] },
    { page: "tables", icon: "table", text: "nav.tables" },
    { page: "transfers", icon: "upload", text: "nav.transfers" },
    { page: "shares", icon: "link", text: "nav.shares" },
    { page: "targets", icon: "send", text: "nav.targets", action: "objstore:ListTargets" },
    { page: "imports", icon: "transfers", text: "nav.imports", action: "objstore:ListImports" },
  ],
  access: [
    { page: "keys", icon: "key", text: "nav.my-keys" },
    { page: "people", icon: "users", text: "nav.people", also: ["person", "group"], action: "iam:ListUsers" },
    { page: "policies", icon: "policy", text: "nav.policies", action: "iam:ListPolicies" },
    { page: "refused", icon: "deny", text: "nav.refused", action: "iam:ListRefusedRequests" },
  ],
  protection: [
    { page: "snapshots", icon: "camera", text: "nav.snapshots" },
    { page: "backups", icon: "restore", text: "nav.backups", action: "objstore:GetCluster" },
    { page: "compression", icon: "archive", text: "nav.compression", action: "objstore:GetCompression" },
    { page: "master-keys", icon: "lock", text: "nav.master-keys", action: "objstore:ListMasterKeys" },
  ],
  maintenance: [
    { page: "cluster", icon: "cluster", text: "nav.cluster", ofSeveral: "nav.nodes", action: "objstore:GetCluster" },
    { page: "activity", icon: "activity", text: "nav.activity", action: "objstore:GetActivity" },
    { page: "scrub", icon: "search", text: "nav.scrub", action: "objstore:GetActivity" },
  ],
};

export function App() {
  useLanguage();
  const session = useSession();
  const isOver = useStore(hasEnded);
  if (!session) {
    const retry = () => void readSession().catch(() => say(t("error.NoConnection"), { isError: true }));
    return h("main", { class: "alone" }, h(Failure, { error: new Error(t("error.NoConnection")), retry }), h(Toasts, null));
  }
  if (!session.signed_in) return h(Fragment, null, h(SignIn, null), h(Toasts, null));
  return h(Fragment, null, h(Frame, null), h(Dialogs, null), isOver && h(EndedSession, null), h(Tray, null));
}

/** The bar at the bottom that holds toasts and upload progress. The page reserves its height, so it hides no control. */
function Tray() {
  const element = useRef(/** @type {HTMLDivElement | null} */ (null));
  useEffect(() => {
    const tray = /** @type {HTMLDivElement} */ (element.current);
    const observer = new ResizeObserver(() => document.documentElement.style.setProperty("--tray", `${tray.offsetHeight}px`));
    observer.observe(tray);
    return () => observer.disconnect();
  }, []);
  return h("div", { class: "tray", ref: element }, h(Toasts, null), h(Dock, null));
}

function Frame() {
  const place = usePlace();
  const [isOpen, setOpen] = useState(false);
  const groups = /** @type {(keyof typeof MENU)[]} */ (Object.keys(MENU));
  useKeys();
  useEffect(() => setOpen(false), [place]);
  return h(
    "div",
    { class: "frame" },
    h("a", { class: "skip", href: "#content", onClick: skip }, t("skip-link")),
    h(
      "nav",
      { class: isOpen ? "open" : "", "aria-label": t("nav") },
      h("a", { class: "brand", href: href("buckets") }, h(Mark, null), "objstore"),
      h(Button, { kind: "quiet", icon: isOpen ? "close" : "menu", label: t("nav"), onClick: () => setOpen(!isOpen) }),
      h("div", { class: "nav-groups" }, groups.map((name) => h(Group, { name, here: place.page, key: name }))),
      h("div", { class: "nav-foot" }, h(Preferences, null), h(Account, null)),
    ),
    h("main", { id: "content", tabIndex: -1 }, h(Notice, null), h(OpenPage, { place })),
  );
}

/** @param {Event} event */
function skip(event) {
  event.preventDefault(); // the address behind `#` is a place
  document.getElementById("content")?.focus();
}

/** @param {{name: keyof typeof MENU, here: string}} props */
function Group({ name, here }) {
  const entries = /** @type {MenuEntry[]} */ (MENU[name]).filter(({ action }) => !action || may(action));
  if (!entries.length) return null;
  const id = `nav-${name}`;
  return [
    h("h2", { id }, t(`nav-group.${name}`)),
    h("ul", { "aria-labelledby": id }, entries.map((entry) => h(Entry, { ...entry, here, key: entry.page }))),
  ];
}

/** @param {MenuEntry & {here: string}} props */
function Entry({ page, icon, text, ofSeveral = text, also = [], here }) {
  const isHere = [page, ...also].includes(here);
  return h(
    "li",
    null,
    h(
      "a",
      { href: href(page), "aria-current": isHere ? "page" : undefined },
      h(Icon, { name: icon }),
      t(isCluster() ? ofSeveral : text),
    ),
  );
}

/** @type {Promise<unknown> | undefined} */
let pageStyles;

/** @param {string} name */
function loadStyle(name) {
  return new Promise((onload, onerror) => {
    const href = new URL(`./style/${name}.css`, import.meta.url).href;
    document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href, onload, onerror }));
  });
}

/**
 * Load a page's module. Every page but the first also needs the remaining texts and styles.
 *
 * @param {string} name
 */
async function loadPage(name) {
  if (name === "buckets") return PAGES[name]();
  pageStyles ??= Promise.all(["objects", "pages", "overview"].map(loadStyle));
  const [module] = await Promise.all([PAGES[name](), pageStyles, loadPageTexts()]);
  return module;
}

/** @param {{place: Place}} props */
function OpenPage({ place }) {
  // All that were opened stay: one that arrives late must not take the place of the one that is open.
  const [pages, setPages] = useState(/** @type {Record<string, Page>} */ ({}));
  const [error, setError] = useState(/** @type {Error | undefined} */ (undefined));
  const name = place.page in PAGES ? place.page : "buckets";
  const page = pages[name];
  useEffect(() => {
    setError(undefined);
    if (!page) loadPage(name).then(({ Page }) => setPages((all) => ({ ...all, [name]: Page })), setError);
  }, [name]);
  useEffect(() => {
    scrollTo(0, 0);
    if (document.activeElement === document.body) document.querySelector("h1")?.focus();
  }, [page, place.bucket, place.key]);
  // After an upgrade the modules of the old page are gone: the new page has the new ones.
  if (error) return h(Failure, { error: new Error(t("error.upgraded")), retry: () => location.reload() });
  return page ? h(page, { place, key: name }) : h(Waiting, null);
}

function Preferences() {
  const [chosen, setChosen] = useState(theme());
  const choose = (/** @type {import("./state/theme.js").Theme} */ next) => (applyTheme(next), setChosen(next));
  const themes = /** @type {const} */ ([
    ["", "theme.system"],
    ["light", "theme.light"],
    ["dark", "theme.dark"],
  ]);
  const languages = Object.entries(LANGUAGES);
  return h(Menu, {
    label: t("preferences"),
    icon: "settings",
    text: t("preferences"),
    isUp: true,
    actions: [
      ...themes.map(([name, text]) => ({ text: t(text), isChosen: name === chosen, run: () => choose(name) })),
      ...languages.map(([name, text]) => ({
        text,
        isChosen: name === document.documentElement.lang,
        run: () => void speak(name),
      })),
      {
        text: t("keys.title"),
        icon: /** @type {const} */ ("info"),
        run: () => openDialog((close) => h(Dialog, { title: t("keys.title"), close }, h(KeysHelp, { isOn: areKeysOn() }))),
      },
    ],
  });
}

function Account() {
  const { user } = useSession() ?? {};
  const leave = () => void signOut().catch(() => say(t("error.NoConnection"), { isError: true }));
  const name = user?.name ?? "";
  return h(Menu, {
    label: t("account", { name }),
    icon: "user",
    text: name,
    isUp: true,
    actions: [{ text: t("sign-out"), icon: "deny", run: leave }],
  });
}
