// Asks for a token.

import { element, field, form } from "../dom.js";

export function signIn(message, onToken) {
  const token = element("input", {
    type: "password",
    required: true,
    autocomplete: "off",
    pattern: "[ -~]+",
  });
  return form(
    "form.card.sign-in",
    () => onToken(token.value.trim()),
    element("h1", "Sign in"),
    element(
      "p.muted",
      "Paste your account's token, or run ",
      element("code.nowrap", "pubsub-cluster login"),
      " on the cluster's host and open the link it prints.",
    ),
    message,
    field("Token", token),
    element("button.primary", "Sign in"),
  );
}
