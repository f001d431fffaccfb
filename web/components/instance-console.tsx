import type { ComponentChildren } from "preact";
import { useEffect, useId, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import { errorMessage } from "#shared/lib/error-message.ts";
import { capitalize } from "#web/data/formatting.ts";
import { notify } from "#web/data/notifications.ts";
import { keySequenceFor } from "#web/terminal/key-sequences.ts";
import { TerminalEmulator, type Line } from "#web/terminal/emulator.ts";
import { ConsoleSession } from "#web/terminal/console-session.ts";

import { useHasRole } from "./action-button.tsx";
import { Card } from "./page-layout.tsx";
import { Output } from "./small-display-components.tsx";

/** Shows a VM's serial console, or the output of any other instance. */
export function Console({ instance }: { readonly instance: string }) {
  const [isOpen, setOpen] = useState(false);
  if (!useHasRole("admin")) return null;
  const toggle = (
    <button type="button" onClick={() => setOpen(!isOpen)}>
      {isOpen ? "Close console" : "Open console"}
    </button>
  );
  return (
    <Card title="Console" aside={toggle}>
      {isOpen ? (
        <Terminal instance={instance} />
      ) : (
        <p class="muted">Shows the serial console of a VM, or the output of any other instance.</p>
      )}
    </Card>
  );
}

function Terminal({ instance }: { readonly instance: string }) {
  const [session, setSession] = useState<ConsoleSession | null>(null);
  const [lines, setLines] = useState<readonly Line[]>([]);
  const [ended, setEnded] = useState<string | null>(null);
  useEffect(() => {
    const abort = new AbortController();
    const read = async (): Promise<string> => {
      const opened = await ConsoleSession.open(instance);
      const screen = new TerminalEmulator(opened);
      setSession(opened);
      setLines(screen.lines());
      return opened.read((text) => {
        screen.write(text);
        setLines(screen.lines());
      }, abort.signal);
    };
    read().then(setEnded, (error: unknown) => setEnded(errorMessage(error)));
    return () => abort.abort();
  }, [instance]);

  const isBlank = session?.isSerial !== true && lines.every(({ runs }) => runs.length === 0);
  const output = (
    <Output
      isLive
      label={`Console of ${instance}`}
      text={isBlank ? "" : lines.map((line) => <Row key={line.key} line={line} />)}
    />
  );
  return (
    <>
      {session?.isSerial ? <Keyboard session={ended === null ? session : null}>{output}</Keyboard> : output}
      {ended !== null && (
        <p class="note warn" role="alert">
          {capitalize(ended)}
        </p>
      )}
    </>
  );
}

function Row({ line }: { readonly line: Line }) {
  return useMemo(
    () => (
      <div>{line.runs.map(({ text, look }) => (look === "" ? text : <span class={look}>{text}</span>))}</div>
    ),
    [line],
  );
}

/** Sends keystrokes to the guest as they are typed. There is no local echo, so passwords never appear on the page. */
function Keyboard(props: {
  /** The console session that receives the keystrokes. Null once it has ended. */
  readonly session: ConsoleSession | null;
  readonly children: ComponentChildren;
}) {
  const field = useRef<HTMLTextAreaElement>(null);
  const hint = useId();
  useLayoutEffect(() => field.current?.focus(), []);
  const type = (text: string): void =>
    void props.session
      ?.type(text)
      .catch((error: unknown) =>
        notify("bad", `Some console input was not delivered: ${errorMessage(error)}`),
      );
  const sendText = (from: HTMLTextAreaElement): void => {
    type(from.value.replaceAll("\n", "\r"));
    from.value = "";
  };
  // Do not take the focus while text is selected, so that the user can copy it.
  const takeFocus = (): void => {
    if (getSelection()?.type !== "Range") field.current?.focus();
  };
  return (
    <div class="terminal" onClick={takeFocus}>
      {props.children}
      <textarea
        ref={field}
        class="unseen"
        aria-label="Console input"
        aria-describedby={hint}
        readOnly={props.session === null}
        autocomplete="off"
        autocapitalize="none"
        autocorrect="off"
        spellcheck={false}
        onKeyDown={(event) => {
          const sent = event.isComposing || props.session === null ? null : keySequenceFor(event);
          if (sent === null) return;
          event.preventDefault();
          type(sent);
        }}
        onInput={(event) => event.isComposing || sendText(event.currentTarget)}
        onCompositionEnd={(event) => sendText(event.currentTarget)}
      />
      <p id={hint} class="muted small" hidden={props.session === null}>
        Press Enter for a prompt. Keystrokes, including Tab and Ctrl+C, are sent to the VM. Press Shift+Tab to
        leave the console.
      </p>
    </div>
  );
}
