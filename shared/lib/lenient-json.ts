import { visit, type JSONVisitor } from "jsonc-parser";

import { findLossyNumber } from "./json-precision.ts";

/** A JSON error at a location such as `line 3, column 7`. `duplicateKey` is null for syntax errors. */
export interface JsonSyntaxError {
  readonly location: string;
  readonly duplicateKey: string | null;
}

/**
 * Finds the first syntax error or duplicate key; null if there is none. `JSON.parse` errors often lack a position and
 * quote the input, which may contain a password.
 */
export function findJsonError(text: string): JsonSyntaxError | null {
  const keys: Set<string>[] = [];
  let offset = 0;
  let duplicateKey: string | null = null;
  const stopAt = (at: number): never => {
    offset = at;
    throw new SyntaxError();
  };
  const visitor: JSONVisitor = {
    onObjectBegin: () => void keys.push(new Set()),
    onObjectEnd: () => void keys.pop(),
    onObjectProperty: (key, at) => {
      if (keys.at(-1)?.has(key) !== true) return void keys.at(-1)?.add(key);
      duplicateKey = key;
      stopAt(at);
    },
    // The JSON parser reads `010` or `5s` as two tokens; report the error at the first.
    onLiteralValue: (value, at, length) => {
      if (typeof value === "number" && /[\w.+-]/.test(text.charAt(at + length))) stopAt(at);
    },
    onError: (_code, at) => stopAt(at),
  };
  try {
    visit(text, visitor, { disallowComments: true });
    return null;
  } catch {
    // The JSON parser reads `true;` as one token; report the error just after the keyword.
    const [keyword] = /^(?:true|false|null)(?=[^\w.+:-])/.exec(text.slice(offset)) ?? [];
    if (keyword !== undefined) return findJsonError(`${text.slice(0, offset)}${keyword}:`);
    const lines = text.slice(0, offset).split("\n");
    return { location: `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}`, duplicateKey };
  }
}

/** Parses JSON that may have comments and trailing commas, or returns an error to print after the file name. */
export function parseLenientJson(text: string): { readonly value: unknown } | { readonly fault: string } {
  if (text.trimStart().startsWith("```")) return { fault: "is not JSON: remove its Markdown code fence" };
  const json = withoutComments(text);
  const fault = findJsonError(json);
  if (fault !== null) {
    const { location, duplicateKey } = fault;
    return {
      fault: `${duplicateKey === null ? "is not JSON" : `\`${duplicateKey}\` is given twice`}: ${location}`,
    };
  }
  const lost = findLossyNumber(json)?.slice(0, 40);
  return lost === undefined
    ? { value: JSON.parse(json) as unknown }
    : {
        fault: `contains the number ${lost}, which cannot be stored exactly; quote it as a string, or use fewer digits`,
      };
}

const COMMENT = /"(?:[^"\\\n]|\\.)*"|\/\/[^\n]*|#[^\n]*|\/\*[^]*?\*\//g;

const TRAILING_COMMA = /"(?:[^"\\\n]|\\.)*"|,(?=\s*[}\]])/g;

/** Replaces comments (`//`, `#`, `/*`) and trailing commas with spaces, preserving positions. jsonc-parser lacks `#`. */
function withoutComments(text: string): string {
  const blank = (found: string): string =>
    found.startsWith('"') ? found : found.replaceAll(/[^\r\n]/g, " ");
  return text.replaceAll(COMMENT, blank).replaceAll(TRAILING_COMMA, blank);
}
