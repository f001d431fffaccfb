import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";

import { logIn, messageOf, Refused } from "#web/data/api.ts";
import { capital } from "#web/data/words.ts";
import logo from "#web/icon.svg";
import { Field, filledIn } from "#web/parts/field.tsx";

/**
 * Layout of all screens shown before login. Over plain HTTP it hides the form, because the browser would not store the
 * session cookie.
 */
export function Door(props: {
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

export function Login() {
  const [fault, setFault] = useState<string | null>(null);
  const [isBusy, setBusy] = useState(false);
  const submit = async (form: HTMLFormElement): Promise<void> => {
    const filled = filledIn(form);
    setBusy(true);
    setFault(null);
    await logIn(filled("username"), filled("password")).catch((error: unknown) => {
      const isWrong = error instanceof Refused && error.status === 401;
      setFault(isWrong ? "The name or the password is wrong." : capital(messageOf(error)));
    });
    setBusy(false);
  };
  return (
    <Door title="Log in to muster" about={location.host}>
      <form
        class="stack"
        onSubmit={(event) => {
          event.preventDefault();
          if (!isBusy) void submit(event.currentTarget);
        }}
      >
        <Field label="User" name="username" autocomplete="username" autofocus />
        <Field label="Password" name="password" type="password" autocomplete="current-password" />
        {fault !== null && (
          <p class="note bad" role="alert">
            {fault}
          </p>
        )}
        <button class="primary" aria-disabled={isBusy}>
          Log in
        </button>
      </form>
    </Door>
  );
}
