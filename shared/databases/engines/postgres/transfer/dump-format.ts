import { getBOMEncoding, legacyHookDecode } from "@exodus/bytes/encoding-lite.js";

import { WHOLE_SERVER } from "./script-review.ts";
import { EXPORT_FACTS } from "./server-facts.ts";

/** How many bytes at the start of a file show its format. */
export const HEAD_BYTES = 4096;

export interface ScriptFormat {
  readonly type: "script";
  /** The encoding that a byte-order mark states. */
  readonly mark: string | null;
  /** Whether every line feed has become CR LF, as in the output of pg_dump on Windows. */
  readonly hasWindowsLines: boolean;
}

type DumpFormat =
  | { readonly type: "archive"; readonly format: "custom" | "tar" }
  /** A tar file of muster's, with several archives. See server-facts.ts. */
  | { readonly type: "export" }
  | ScriptFormat
  | { readonly type: "unusable"; readonly reason: string };

export function dumpFormatOf(head: Uint8Array): DumpFormat {
  const { mark, text } = decode(head);
  const unusable = (reason: string) => ({ type: "unusable", reason }) as const;
  if (text.startsWith("PGDMP"))
    return mark === null
      ? { type: "archive", format: "custom" }
      : unusable("it was damaged by being saved as text, as PowerShell's `>` does; use `pg_dump -f FILE`");
  if (text.startsWith("toc.dat\0")) return { type: "archive", format: "tar" };
  if (text.startsWith(`${EXPORT_FACTS}\0`)) return { type: "export" };
  if (/^-- PostgreSQL database cluster dump/m.test(text)) return unusable(WHOLE_SERVER);
  if (/^(?:[^\0]\0|\0[^\0]){8}/.test(text))
    return unusable("it is UTF-16 without a byte-order mark, or UTF-32; save it as UTF-8");
  if (/[\0-\b]/.test(text) || text.startsWith("REDIS"))
    return unusable("it is neither SQL nor pg_dump's custom or tar format, and only gzip is decompressed");
  const [lineEnd] = /\r+\n|\r|\n/.exec(text) ?? [];
  if (lineEnd?.startsWith("\r") === true && lineEnd !== "\r\n")
    return unusable(
      "its lines end in a carriage return of their own; save it with Unix or Windows line ends",
    );
  return { type: "script", mark, hasWindowsLines: lineEnd === "\r\n" };
}

/** Whether a file is evidently from one of PostgreSQL's programs. */
export function isFromPostgres(head: Uint8Array): boolean {
  const text = decode(head).text.replaceAll("\0", "");
  if (text.startsWith(EXPORT_FACTS)) return true;
  return (
    !text.startsWith("REDIS") && /^(?:PGDMP|toc\.dat)|-- PostgreSQL database (?:cluster )?dump/.test(text)
  );
}

function decode(head: Uint8Array): Pick<ScriptFormat, "mark"> & { readonly text: string } {
  return { mark: getBOMEncoding(head), text: legacyHookDecode(head.subarray(0, HEAD_BYTES)) };
}
