import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";

import { errorMessage } from "#shared/lib/error-message.ts";
import { logIn, logOut, ApiError } from "#web/data/api-client.ts";
import { capitalize } from "#web/data/formatting.ts";
import logo from "#web/icon.svg";
import { Field, readForm } from "#web/components/form-fields.tsx";

/** Layout of the pre-login screens. Hides the form over plain HTTP, where browsers drop the session cookie. */
export function PreLoginLayout(props: {
  readonly title: string;
  readonly about: string;
  readonly children: ComponentChildren;
}) {
  useEffect(() => void (document.title = `${props.title} · muster`), [props.title]);
  return (
    <main class="door">
      <img src={logo} alt="" />
      <h1>{props.title}</h1>
      <p class="muted">{props.about}</p>
      <div class="card">
        {isSecureContext ? (
          props.children
        ) : (
          <p class="note warn">The dashboard needs HTTPS. Open this agent's HTTPS address.</p>
        )}
      </div>
    </main>
  );
}

export function DeployerNotice() {
  return (
    <PreLoginLayout
      title="Deployers use the command line"
      about="The dashboard shows the whole cluster, but your account is limited to its own applications."
    >
      <p>
        Release with <code>muster apply</code>, and read your application's output with{" "}
        <code>muster logs</code>. For the dashboard, ask an administrator for an account with the role viewer.
      </p>
      <button type="button" class="primary" onClick={() => void logOut()}>
        Log out
      </button>
    </PreLoginLayout>
  );
}

export function Login() {
  const [errorText, setErrorText] = useState<string | null>(null);
  const [isBusy, setBusy] = useState(false);
  const submit = async (form: HTMLFormElement): Promise<void> => {
    const values = readForm(form);
    setBusy(true);
    setErrorText(null);
    await logIn(values("username"), values("password")).catch((error: unknown) => {
      const isWrong = error instanceof ApiError && error.status === 401;
      setErrorText(isWrong ? "Incorrect username or password." : capitalize(errorMessage(error)));
    });
    setBusy(false);
  };
  return (
    <PreLoginLayout title="Log in to muster" about={location.host}>
      <form
        class="stack"
        onSubmit={(event) => {
          event.preventDefault();
          if (!isBusy) void submit(event.currentTarget);
        }}
      >
        <Field label="User" name="username" autocomplete="username" autofocus />
        <Field label="Password" name="password" type="password" autocomplete="current-password" />
        {errorText !== null && (
          <p class="note bad" role="alert">
            {errorText}
          </p>
        )}
        <button class="primary" aria-disabled={isBusy}>
          Log in
        </button>
      </form>
    </PreLoginLayout>
  );
}
