// The sign-in form.

/** @import { Mode } from "./types.js" */

import * as api from "./api.js";
import { field, h, messageBox, render } from "./dom.js";

/**
 * Shows the form, and resolves when a role has signed in.
 * @param {Mode} mode
 * @returns {Promise<void>}
 */
export function askForLogin(mode) {
  const plain = { required: true, autocapitalize: "none", spellcheck: "false" };
  const user = h("input", { ...plain, name: "user", value: "admin", autocomplete: "username" });
  const password = h("input", { required: true, name: "password", type: "password", autocomplete: "current-password" });
  const database = h("input", { ...plain, name: "database", value: sessionStorage.getItem(api.DATABASE_KEY) ?? "postgres" });
  const submit = h("button", { class: "primary" }, "Sign in");
  const endReason = api.endReason();
  const problem = h("div", {}, endReason !== null && messageBox({ message: endReason, severity: "", code: "" }));
  const form = h(
    "form",
    { class: "card login" },
    h("h1", { class: "brand" }, h("img", { src: "/console/assets/icon.svg", alt: "" }), "Quorate"),
    h("p", { class: "muted" }, explanation(mode)),
    field("Role", user),
    mode.is_secure && field("Password or token", password),
    field("Database", database),
    problem,
    submit,
  );
  document.title = "Sign in · Quorate";
  document.body.replaceChildren(h("main", { class: "centred" }, form));
  (mode.is_secure ? password : user).focus();
  return new Promise((resolve) => {
    form.addEventListener("submit", async (event) => {
      event.preventDefault();
      submit.disabled = true;
      try {
        await api.signIn(user.value, password.value, database.value);
        sessionStorage.setItem(api.DATABASE_KEY, database.value);
        resolve();
      } catch (error) {
        render(problem, messageBox({ ...api.describe(error), severity: "", code: "" }));
        submit.disabled = false;
        password.select();
      }
    });
  });
}

/** @param {Mode} mode */
function explanation(mode) {
  if (mode.is_demo) return "The demo printed the password of role admin when it started.";
  if (mode.is_secure) return "Sign in with a SQL role. The console has that role's privileges.";
  return "This node runs with --insecure, so a role needs no password.";
}
