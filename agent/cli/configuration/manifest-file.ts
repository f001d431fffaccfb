import {
  isMap,
  isNode,
  isScalar,
  isSeq,
  LineCounter,
  parseAllDocuments,
  visit,
  type Document,
  type Pair,
  type YAMLMap,
} from "yaml";

import { CliError } from "#agent/cli/client/api-client.ts";
import { readText } from "#agent/cli/command/read-text-file.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import {
  checkDocument,
  hintFor,
  type DocumentProblem,
  type DocumentPath,
} from "#shared/contract/check-document.ts";
import { Manifest } from "#shared/contract/manifest.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { HTTP_BODY_BYTES_MAX } from "#shared/lib/limits.ts";

import { inlineAliases } from "./yaml-aliases.ts";

export interface ManifestFile {
  /** The path of the file, or `stdin`. */
  readonly name: string;
  readonly manifest: Manifest;
  /** Formats a problem as `FILE:LINE:COLUMN: PATH: RULE`. */
  readonly locate: (problem: DocumentProblem) => string;
}

/** Reads and checks a manifest in YAML or JSON. Rejects with `CliError`. */
export async function readManifest(file: string): Promise<ManifestFile> {
  const name = file === "-" ? "stdin" : file;
  const lineCounter = new LineCounter();
  const text = await readText(file, HTTP_BODY_BYTES_MAX);
  // The library's check for repeated keys takes quadratic time.
  const documents = parseAllDocuments(text, {
    lineCounter,
    merge: true,
    stringKeys: true,
    uniqueKeys: false,
    prettyErrors: false,
  });
  const placeOf = (offset: number): string => {
    const { line, col } = lineCounter.linePos(offset);
    return `${name}:${line}:${col}`;
  };
  const [document, second] = documents.filter((one) => !isBlank(one));
  if (document === undefined) throw new CliError(`${name} is empty`);
  const [syntax] = [...document.errors, ...document.warnings];
  if (syntax !== undefined) {
    const line = text.split("\n")[lineCounter.linePos(syntax.pos[0]).line - 1];
    const rule = line?.startsWith("```")
      ? "remove this Markdown code fence"
      : `${syntax.message}${hintFor(line)}`;
    throw new CliError(`${placeOf(syntax.pos[0])}: ${rule}`);
  }
  if (second !== undefined)
    throw new CliError(`${placeOf(second.range[0])}: a manifest is one document; remove this separator`);
  if (document.has("services"))
    throw new CliError(
      `${name} has \`services\`, like a Compose file; docs/guides/COMPOSE.md shows how to write it as a manifest`,
    );
  keepInfiniteNumbersAsText(document);
  inlineAliases(document, (offset, rule) => new CliError(`${placeOf(offset)}: ${rule}`));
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
  if ("value" in checked) return { name, manifest: checked.value, locate };
  const [last = "", ...earlier] = checked.problems.map(locate).toReversed();
  for (const line of earlier.toReversed()) printError(line);
  throw new CliError(last);
}

/** A separator at the start or the end of a file makes a document without content. */
const isBlank = ({ contents, errors }: Document): boolean =>
  errors.length === 0 && (contents === null || (isScalar(contents) && contents.source === ""));

/** YAML reads a commit ID such as `12e34567` as an infinite number, which JSON would turn into null. */
function keepInfiniteNumbersAsText(document: Document): void {
  visit(document, {
    Scalar(_key, node) {
      if (typeof node.value === "number" && !Number.isFinite(node.value)) node.value = node.source;
    },
  });
}

function toJson(name: string, document: Document): unknown {
  let value: unknown;
  try {
    value = JSON.parse(JSON.stringify(document.toJS()));
  } catch (error) {
    throw new CliError(`${name}: its aliases cannot be resolved: ${errorMessage(error).split("\n")[0]}`);
  }
  if (value === null) throw new CliError(`${name} is empty`);
  return value;
}

const indexes = new WeakMap<YAMLMap, ReadonlyMap<unknown, Pair>>();

function pairsOf(map: YAMLMap): ReadonlyMap<unknown, Pair> {
  const index =
    indexes.get(map) ?? new Map(map.items.map((pair) => [isScalar(pair.key) && pair.key.source, pair]));
  indexes.set(map, index);
  return index;
}

interface Found {
  readonly key?: unknown;
  readonly value: unknown;
  readonly isExact: boolean;
}

/** Finds the node at a path, through merge keys, or else its nearest ancestor. */
function find(document: Document, path: DocumentPath): Found {
  const childOf = (parent: unknown, name: string): Omit<Found, "isExact"> | undefined => {
    if (isSeq(parent))
      return Number(name) in parent.items ? { value: parent.items[Number(name)] } : undefined;
    if (!isMap(parent)) return undefined;
    const pairs = pairsOf(parent);
    const own = pairs.get(name);
    if (own !== undefined) return { key: own.key, value: own.value };
    const merged = pairs.get("<<")?.value;
    return (isSeq(merged) ? merged.items : [merged]).flatMap((one) => childOf(one, name) ?? [])[0];
  };
  let found: Found = { value: document.contents, isExact: true };
  for (const name of path) {
    const child = childOf(found.value, name);
    if (child === undefined) return { ...found, isExact: false };
    found = { ...child, isExact: true };
  }
  return found;
}
