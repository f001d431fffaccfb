import type { ScriptFormat } from "#shared/databases/engines/postgres/transfer/dump-format.ts";
import { isPreamble } from "#shared/databases/engines/postgres/transfer/script-review.ts";
import {
  ScriptScanner,
  type ScriptPart,
} from "#shared/databases/engines/postgres/transfer/script-scanner.ts";

const PREAMBLE_CHARS_MAX = 16 * 2 ** 20;

export interface Script {
  readonly format: ScriptFormat;
  readonly content: AsyncIterable<Buffer>;
  /** Whether the operator has this text, so that line numbers help. */
  readonly isOriginal: boolean;
}

export interface OpenScript extends Omit<Script, "content">, AsyncDisposable {
  /** The statements before the script's own objects, which say what kind of database it needs. */
  readonly preamble: readonly string[];
  /** All parts, including those. */
  readonly parts: AsyncIterable<readonly ScriptPart[]>;
}

export async function openScript(script: Script): Promise<OpenScript> {
  const rest = partsOf(script);
  const read: ScriptPart[] = [];
  for (let chars = 0, hasEnded = false; !hasEnded && chars < PREAMBLE_CHARS_MAX;) {
    const { done, value: parts } = await rest.next();
    if (done === true) break;
    for (const part of parts) {
      read.push(part);
      chars += "text" in part ? part.text.length : 0;
      hasEnded ||= part.type === "statement" && !isPreamble(part.text);
    }
  }
  const statements = read.flatMap((part) => (part.type === "statement" ? part.text : []));
  const end = statements.findIndex((text) => !isPreamble(text));
  async function* all(): AsyncGenerator<readonly ScriptPart[]> {
    yield read;
    yield* rest;
  }
  return {
    ...script,
    preamble: end === -1 ? statements : statements.slice(0, end),
    parts: all(),
    [Symbol.asyncDispose]: async () => {
      await rest.return();
    },
  };
}

/** Returns a script's text, which has a character for each byte, as the operator reads it. */
export function readable(text: string): string {
  return Buffer.from(text, "latin1").toString();
}

async function* partsOf({ format, content }: Script): AsyncGenerator<readonly ScriptPart[], void> {
  const scanner = new ScriptScanner();
  const decoder = format.mark === null ? null : new TextDecoder(format.mark, { fatal: true });
  let held = "";
  for await (const chunk of content) {
    const bytes = decoder === null ? chunk : Buffer.from(decoder.decode(chunk, { stream: true }));
    const text = held + bytes.toString("latin1");
    if (text.includes("\0"))
      throw new Error("the file is damaged: it has a zero byte, which SQL cannot have");
    held = format.hasWindowsLines && text.endsWith("\r") ? "\r" : "";
    yield scanner.push(
      format.hasWindowsLines ? text.slice(0, text.length - held.length).replaceAll("\r\n", "\n") : text,
    );
  }
  yield scanner.end();
}
