import { useEffect, useState } from "preact/hooks";

import { call, messageOf, NATIVE, path, send } from "#web/data/api.ts";
import { capital } from "#web/data/words.ts";

import { useMay } from "./action.tsx";
import { Field, filledIn } from "./field.tsx";
import { Card } from "./frame.tsx";
import { Output } from "./marks.tsx";

const CHARS_KEPT_MAX = 100_000;
/** Control sequences of ECMA-48, and returns. */
const CONTROLS = /\p{Cc}\[[0-?]*[ -/]*[@-~]|\r/gu;

interface Piece {
  readonly data: string;
  readonly next: number;
  readonly ended: string | null;
}

/** An instance's serial console, line by line: it emulates no terminal. */
export function Console({ instance }: { readonly instance: string }) {
  const [isOpen, setOpen] = useState(false);
  if (!useMay("admin")) return null;
  const toggle = (
    <button type="button" onClick={() => setOpen(!isOpen)}>
      {isOpen ? "Close console" : "Open console"}
    </button>
  );
  return (
    <Card title="Console" aside={toggle}>
      {isOpen ? (
        <Lines instance={instance} />
      ) : (
        <p class="muted">The serial port of a machine; of other instances, what they print.</p>
      )}
    </Card>
  );
}

function Lines({ instance }: { readonly instance: string }) {
  const [text, setText] = useState("");
  const [ended, setEnded] = useState<string | null>(null);
  /** Where typing goes; null: nowhere. */
  const [input, setInput] = useState<string | null>(null);
  useEffect(() => {
    const over = new AbortController();
    const read = async (): Promise<void> => {
      const opened = await call<{ session: string; read_only?: boolean }>(
        "POST",
        NATIVE + path`/instances/${instance}/console`,
        { kind: "serial" },
      );
      const url = NATIVE + path`/consoles/${opened.session}`;
      if (opened.read_only !== true) setInput(url);
      const decoder = new TextDecoder();
      try {
        for (let from = 0; ;) {
          const piece = (await (
            await send("GET", `${url}?from=${from}`, undefined, over.signal)
          ).json()) as Piece;
          const more = decoder.decode(
            Uint8Array.from(atob(piece.data), (char) => char.charCodeAt(0)),
            { stream: true },
          );
          setText((last) => (last + more).slice(-CHARS_KEPT_MAX));
          if (piece.ended !== null) return setEnded(piece.ended);
          from = piece.next;
        }
      } finally {
        // Failing that, it ends within a minute.
        await call("DELETE", url).catch(() => null);
      }
    };
    read().catch((error: unknown) => setEnded(messageOf(error)));
    return () => over.abort();
  }, [instance]);

  const type = (form: HTMLFormElement, url: string): void => {
    const data = btoa(String.fromCharCode(...new TextEncoder().encode(`${filledIn(form)("line")}\r`)));
    form.reset();
    call("POST", url, { data }).catch((error: unknown) => setEnded(messageOf(error)));
  };
  return (
    <>
      <Output text={text.replaceAll(CONTROLS, "")} label={`Console of ${instance}`} />
      {ended !== null && <p class="note warn">{capital(ended)}</p>}
      {ended === null && input !== null && (
        <form
          onSubmit={(event) => {
            event.preventDefault();
            type(event.currentTarget, input);
          }}
        >
          <Field label="Type a line" name="line" required={false} hint="Enter sends it." />
        </form>
      )}
    </>
  );
}
