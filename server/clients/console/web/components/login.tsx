// The login form. It covers the page and leaves the route alone, so the same page returns after a login.
import { type FormEvent, useState } from "react";
import { asApiError, logIn, loginReason, takeJobToken } from "../api/client";
import { draft } from "../state/draft";
import { useStore } from "../state/store";
import { visible } from "../text/escape";
import { sentence } from "../text/format";
import { isUnencrypted } from "./notices";
import { Status } from "./status";

export function Login({ reason }: { reason: "required" | "expired" | "chosen" | "job" }) {
  return reason === "job" ? <JobLogin /> : <UserLogin hasExpired={reason === "expired"} />;
}

function JobLogin() {
  function onSubmit(event: FormEvent<HTMLFormElement>) {
    event.preventDefault();
    takeJobToken(String(new FormData(event.currentTarget).get("token")).trim());
  }

  return (
    <main className="login">
      <form onSubmit={onSubmit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>This job needs its token</h1>
        <p className="muted">Open the address that the job's agents have printed, or enter the token at its end.</p>
        <label>
          Token
          {/* biome-ignore lint/a11y/noAutofocus: The form is all that the page has. */}
          <input name="token" type="password" autoComplete="off" pattern=" *[\w\-]+ *" required autoFocus />
        </label>
        <button type="submit" className="primary">
          Open
        </button>
      </form>
    </main>
  );
}

function UserLogin({ hasExpired }: { hasExpired: boolean }) {
  const [problem, setProblem] = useState<string>();
  const author = useStore(draft)?.user;

  async function onSubmit(event: FormEvent<HTMLFormElement>) {
    event.preventDefault();
    const form = new FormData(event.currentTarget);
    try {
      await logIn(String(form.get("user")), String(form.get("password")));
    } catch (thrown) {
      const error = asApiError(thrown);
      if (error.reason === "AUTH_NOT_ENABLED") loginReason.set(undefined);
      else if (error.reason === "AUTH_FAILED") setProblem("The user name or the password is wrong.");
      else setProblem(`The login failed: ${sentence(error.message)}`);
    }
  }

  return (
    <main className="login">
      <form onSubmit={onSubmit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Log in to Rallypoint</h1>
        <p className="muted">
          {hasExpired
            ? "Your login has expired. Log in again to continue."
            : "Use the name and password of a user of this cluster."}
        </p>
        {author !== undefined && (
          <p>
            Your unsaved value returns when you log in{author && ` as ${visible(author)}`}. Do not reload this page.
          </p>
        )}
        <label>
          User
          {/* biome-ignore lint/a11y/noAutofocus: The form is all that the page has. */}
          <input name="user" autoComplete="username" autoCapitalize="off" spellCheck={false} required autoFocus />
        </label>
        <label>
          Password
          <input name="password" type="password" autoComplete="current-password" />
        </label>
        {problem && (
          <p className="problem" role="alert">
            {problem}
          </p>
        )}
        <button type="submit" className="primary">
          Log in
        </button>
        {isUnencrypted && <Status tone="warning">This page uses plain HTTP. Your password is sent unencrypted.</Status>}
      </form>
    </main>
  );
}
