import { isAlias, isMap, isNode, isScalar, isSeq, LineCounter, parseDocument, type Document } from "yaml";

import { checkDocument, type DocumentProblem, type DocumentPath } from "#shared/contract/check-document.ts";
import { Manifest } from "#shared/contract/manifest.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { HTTP_BODY_BYTES_MAX } from "#shared/lib/limits.ts";

import { CliError } from "./api-client.ts";
import { readText } from "./read-text-file.ts";
import { printError } from "./terminal-output.ts";

const PROBLEMS_SHOWN_MAX = 20;
/** Bounds how far aliases may multiply the document. */
const ALIASES_MAX = 10_000;

export interface ManifestFile {
  readonly manifest: Manifest;
  /** Formats a problem as `FILE:LINE:COLUMN: PATH: RULE`. */
  readonly locate: (problem: DocumentProblem) => string;
}

/** Reads and checks a manifest in YAML or JSON. Rejects with `CliError`. */
export async function readManifest(file: string): Promise<ManifestFile> {
  const name = file === "-" ? "stdin" : file;
  const lineCounter = new LineCounter();
  const text = await readText(file, HTTP_BODY_BYTES_MAX);
  const document = parseDocument(text, { lineCounter, merge: true, stringKeys: true, prettyErrors: false });
  const placeOf = (offset: number): string => {
    const { line, col } = lineCounter.linePos(offset);
    return `${name}:${line}:${col}`;
  };
  const [syntax] = [...document.errors, ...document.warnings];
  if (syntax !== undefined) {
    const message =
      syntax.code === "MULTIPLE_DOCS" ? "a manifest is one document; remove this separator" : syntax.message;
    throw new CliError(`${placeOf(syntax.pos[0])}: ${message}`);
  }
  const locate = ({ path, rule, isKey }: DocumentProblem): string => {
    const { key, value } = find(document, path);
    const node = isKey || !isScalar(value) || value.value === null ? (key ?? value) : value;
    const offset = (isNode(node) ? node.range?.[0] : 0) ?? 0;
    return `${placeOf(offset)}: ${path.length === 0 ? "the manifest" : `${path.join(".")}:`} ${rule}`;
  };
  const textAt = (path: DocumentPath): string | undefined => {
    const { value, isExact } = find(document, path);
    return isExact && isScalar(value) ? value.source : undefined;
  };
  const checked = checkDocument(Manifest, toJson(name, document), textAt);
  if ("value" in checked) return { manifest: checked.value, locate };
  const [last = "", ...earlier] = checked.problems.slice(0, PROBLEMS_SHOWN_MAX).map(locate).toReversed();
  for (const line of earlier.toReversed()) printError(line);
  throw new CliError(last);
}

function toJson(name: string, document: Document): unknown {
  let value: unknown;
  try {
    value = JSON.parse(JSON.stringify(document.toJS({ maxAliasCount: ALIASES_MAX })));
  } catch (error) {
    throw new CliError(`${name}: its aliases cannot be resolved: ${errorMessage(error).split("\n")[0]}`);
  }
  if (value === null) throw new CliError(`${name} is empty`);
  return value;
}

interface Found {
  readonly key?: unknown;
  readonly value: unknown;
  readonly isExact: boolean;
}

/** Finds the node at a path, through aliases and merge keys, or else its nearest ancestor. */
function find(document: Document, path: DocumentPath): Found {
  const resolve = (node: unknown): unknown => (isAlias(node) ? node.resolve(document) : node);
  const childOf = (parent: unknown, name: string): Omit<Found, "isExact"> | undefined => {
    if (isSeq(parent))
      return Number(name) in parent.items ? { value: resolve(parent.items[Number(name)]) } : undefined;
    if (!isMap(parent)) return undefined;
    const named = (text: string) => parent.items.find(({ key }) => isScalar(key) && key.source === text);
    const own = named(name);
    if (own !== undefined) return { key: own.key, value: resolve(own.value) };
    const merged = resolve(named("<<")?.value);
    return (isSeq(merged) ? merged.items : [merged]).flatMap((one) => childOf(resolve(one), name) ?? [])[0];
  };
  let found: Found = { value: document.contents, isExact: true };
  for (const name of path) {
    const child = childOf(found.value, name);
    if (child === undefined) return { ...found, isExact: false };
    found = { ...child, isExact: true };
  }
  return found;
}
