// Signs in and shows the view that the URL's fragment names.
// A view is a function of { identity, params, signal } that returns elements; `signal` aborts when it is left.

import { get, poll, send, session } from "./api.js";
import { announce, element, errorNotice, fill, notice, problem, slot, updateAges } from "./dom.js";
import { hasUnsavedEdits, mayDiscardEdits } from "./unsaved.js";
import { overview } from "./views/overview.js";
import { queues } from "./views/queues.js";
import { signIn } from "./views/sign-in.js";
import { subscriptions } from "./views/subscriptions.js";
import { tail } from "./views/tail.js";
import { tryEvent } from "./views/try-event.js";
import { tuner } from "./views/tuner.js";

const HEARTBEAT_MS = 3000;
const AGES_MS = 1000;

// These only hide what would be refused; the coordinator enforces the rights.
const isReader = ({ roles }) => roles.includes("subscriber") || roles.includes("operator");
const isOperator = ({ roles, owner }) => roles.includes("operator") && owner === null;
const isClusterOperator = (identity) => isOperator(identity) && identity.tenant === "default";
const VIEWS = [
  { path: "overview", title: "Overview", render: overview, allows: isOperator },
  { path: "subscriptions", title: "Subscriptions", render: subscriptions, allows: isReader },
  { path: "queues", title: "Queues", render: queues, allows: isReader },
  { path: "try", title: "Try an event", render: tryEvent, allows: isReader },
  { path: "tail", title: "Live tail", render: tail, allows: isOperator },
  { path: "tuner", title: "Tuner", render: tuner, allows: isClusterOperator },
];

const main = document.querySelector("main");
const signOutButton = document.querySelector("#sign-out");
const aboutSession = slot();
const account = document.querySelector("#account");
let identity = null;
let shownView;
let currentView = new AbortController();

function leaveView() {
  currentView.abort();
  currentView = new AbortController();
  return currentView.signal;
}

async function navigate() {
  const signal = leaveView();
  fill(aboutSession);
  const code = new URLSearchParams(location.hash.slice(1)).get("login");
  if (code) {
    history.replaceState(null, "", location.pathname);
    try {
      session.token = (await send("POST", "v1/login", { code })).token;
      identity = null;
      showHeader();
    } catch (error) {
      if (!session.token) return showSignIn(errorNotice(error));
      fill(aboutSession, errorNotice(error), notice("neutral", "This tab is still signed in as before."));
    }
  }
  if (!session.token) return showSignIn();
  if (identity) showView(signal);
  poll(signal, HEARTBEAT_MS, null, async () => {
    const token = session.token;
    const found = await get("v1/whoami", {}, signal);
    if (identity || token !== session.token) return;
    identity = found;
    showView(signal);
  });
}

const allowedViews = () => (identity ? VIEWS.filter((view) => view.allows(identity)) : []);

function showView(signal) {
  const [path, query] = location.hash.slice(1).split("?");
  const allowed = allowedViews();
  shownView = allowed.find((one) => one.path === path) ?? allowed[0];
  showHeader();
  const refusal = {
    condition: "this account can only publish",
    remedy: "Sign in as a subscriber or an operator.",
  };
  const params = new URLSearchParams(query);
  fill(main, aboutSession, shownView ? shownView.render({ identity, params, signal }) : errorNotice(refusal));
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
}

function showHeader() {
  const link = (view) =>
    element("a", { href: `#${view.path}`, ariaCurrent: view === shownView ? "page" : null }, view.title);
  fill(document.querySelector("nav"), allowedViews().map(link));
  fill(account, identity && `${identity.account} · ${identity.tenant}`);
  signOutButton.hidden = !identity;
  document.title = identity && shownView ? `${shownView.title} · pubsub-cluster` : "pubsub-cluster";
}

function showSignIn(message) {
  leaveView();
  sessionStorage.clear();
  identity = null;
  session.onConnection(true);
  showHeader();
  const start = (token) => {
    session.token = token;
    navigate();
  };
  fill(main, signIn(message, start));
  main.querySelector("input").focus();
}

/** An editor with unsaved changes stays open below the form, so that they can be saved after signing in. */
function askForNewToken(error) {
  if (!hasUnsavedEdits()) return showSignIn(errorNotice(error));
  if (aboutSession.querySelector("form")) return;
  const refusal = fill(slot(), errorNotice(error));
  // The token is checked before it is used, so that the header and the account of a save change together.
  const resume = async (token) => {
    try {
      const found = await send("GET", "v1/whoami", undefined, null, { Authorization: `Bearer ${token}` });
      const isOther = found.tenant !== identity.tenant || found.owner !== identity.owner;
      session.token = token;
      Object.assign(identity, found); // the open view shares it
      showHeader();
      const changed = `You are now ${found.account} of the tenant ${found.tenant}. Saving goes to that account.`;
      announce(aboutSession, isOther && notice("warning", changed));
    } catch (failure) {
      fill(refusal, errorNotice(failure));
    }
  };
  fill(account, "Signed out");
  announce(aboutSession, signIn([refusal, notice("neutral", "Your unsaved changes are kept below.")], resume));
}

async function signOut() {
  if (!mayDiscardEdits()) return;
  leaveView();
  fill(main);
  try {
    const { is_revoked } = await send("DELETE", "console/session");
    const kept = " The account’s token stays valid until it is rotated or revoked.";
    showSignIn(notice("good", "You are signed out.", !is_revoked && kept));
  } catch (error) {
    if (error.status === 401) return;
    const remedy = "End it with `pubsub-cluster account revoke`. It is gone from this tab.";
    showSignIn(errorNotice(problem(`the token of ${identity.account} may still be valid`, remedy)));
  }
}

function setUpTheme() {
  const select = document.querySelector("#theme");
  const apply = () => {
    localStorage.setItem("theme", select.value);
    document.documentElement.style.colorScheme = select.value;
    dispatchEvent(new Event("themechange"));
  };
  select.value = localStorage.getItem("theme") || select.value;
  select.addEventListener("change", apply);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", apply);
  apply();
}

session.onRejected = askForNewToken;
session.onConnection = (isConnected) => {
  document.querySelector("#disconnected").hidden = isConnected;
};
signOutButton.addEventListener("click", signOut);
addEventListener("hashchange", ({ oldURL }) => {
  if (mayDiscardEdits()) navigate();
  else history.replaceState(null, "", oldURL);
});
setInterval(updateAges, AGES_MS);
setUpTheme();
navigate();
