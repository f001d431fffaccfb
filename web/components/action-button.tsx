import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";

import type { ApiRequest } from "#shared/contract/native-request.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { capitalize } from "#web/data/formatting.ts";
import { notifyOutcome, notify } from "#web/data/notifications.ts";

import { readForm, type FormValues } from "./form-fields.tsx";
import { callAsPreviewed, LossList, useForecast } from "./data-loss-preview.tsx";

type Role = "admin" | "operator" | "viewer";

interface Props {
  readonly label: string;
  /** The minimum role required for the action. The agent enforces it independently. */
  readonly needs: Role;
  readonly kind?: "primary" | "danger";
  /** Id of the element that distinguishes this button from others with the same label (`aria-describedby`). */
  readonly about?: string;
  /** If set, the title of a confirmation dialog, whose text and fields are `children`. */
  readonly ask?: string;
  readonly children?: ComponentChildren;
  /** Performs the button's action and returns the API response. */
  readonly run: (filled: FormValues) => Promise<unknown>;
  /** The button's API requests that can lose data. The confirmation dialog shows their dry run. */
  readonly preview?: (filled: FormValues) => readonly ApiRequest[];
  /** Message shown when the button's action succeeds. */
  readonly done: string;
}

/** Builds the `run` and `preview` props for an action that is a single request. */
export function withLossPreview(
  request: (filled: FormValues) => ApiRequest,
): Required<Pick<Props, "run" | "preview">> {
  return {
    preview: (filled) => [request(filled)],
    run: (filled) => callAsPreviewed(request(filled), filled),
  };
}

export function useHasRole(needs: Role): boolean {
  const { role } = useSnapshot().user;
  return role === "admin" || role === needs || needs === "viewer";
}

/** A button that performs a change. Hidden from users who lack the required role. */
export function Action(props: Props) {
  const { label, needs, kind, ask, run, done } = props;
  const [state, setState] = useState<"idle" | "asking" | "busy">("idle");
  if (!useHasRole(needs)) return null;
  const start = async (): Promise<void> => {
    if (state !== "idle") return;
    if (ask !== undefined) return setState("asking");
    setState("busy");
    await run(() => "").then(
      (response) => notifyOutcome(response, label, done),
      (error: unknown) => notify("bad", capitalize(errorMessage(error))),
    );
    setState("idle");
  };
  return (
    <>
      <button
        type="button"
        class={kind}
        aria-describedby={props.about}
        aria-disabled={state === "busy"}
        onClick={() => void start()}
      >
        {label}
      </button>
      {state === "asking" && <ConfirmDialog {...props} onClose={() => setState("idle")} />}
    </>
  );
}

function ConfirmDialog(props: Props & { readonly onClose: () => void }) {
  const { label, kind, ask, children, run, preview, done, onClose } = props;
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  const [isBusy, setBusy] = useState(false);
  const [errorText, setErrorText] = useState<string | null>(null);
  const [input, setInput] = useState<{ readonly filled: FormValues } | null>(null);
  const [attempt, setAttempt] = useState(0);
  const forecast = useForecast(preview === undefined ? [] : input && preview(input.filled), attempt);
  const isWaiting = isBusy || forecast === null;
  useLayoutEffect(() => {
    const form = dialog.current?.querySelector("form");
    if (form) setInput({ filled: readForm(form) });
    // The focus skips the dialog's text, so make it the accessible description for screen readers.
    dialog.current?.querySelector("h2 + p")?.setAttribute("id", `${id}-text`);
    dialog.current?.showModal();
  }, [id]);
  const submit = async (form: HTMLFormElement): Promise<void> => {
    setBusy(true);
    try {
      void notifyOutcome(await run(readForm(form)), label, done);
      dialog.current?.close();
    } catch (error) {
      setAttempt(attempt + 1);
      // The dialog may have been closed or unmounted during the request; show a notification in that case.
      if (dialog.current?.open) setErrorText(capitalize(errorMessage(error)));
      else notify("bad", `${label} failed: ${errorMessage(error)}`);
    }
    setBusy(false);
  };
  return (
    <dialog ref={dialog} aria-labelledby={id} aria-describedby={`${id}-text`} onClose={onClose}>
      <form
        class="stack"
        onInput={({ currentTarget }) => preview && setInput({ filled: readForm(currentTarget) })}
        onSubmit={(event) => {
          event.preventDefault();
          if (!isWaiting) void submit(event.currentTarget);
        }}
      >
        <h2 id={id}>{ask}</h2>
        {children}
        {preview && (
          <div class="stack" aria-live="polite">
            <LossList forecast={forecast} />
          </div>
        )}
        {errorText !== null && (
          <p class="note bad" role="alert">
            {errorText}
          </p>
        )}
        <div class="row end">
          <button type="button" onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button class={kind === "danger" ? "primary danger" : "primary"} aria-disabled={isWaiting}>
            {label}
          </button>
        </div>
      </form>
    </dialog>
  );
}
