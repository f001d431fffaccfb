// Reads an `env_file` of the Compose Specification. Node's `parseEnv` has other rules for comments and escapes, and does
// not interpolate. Messages name only lines, because a value may be a secret.

export class EnvFileError extends Error {
  readonly line: number;

  constructor(line: number, message: string) {
    super(message);
    this.line = line;
  }
}

export interface EnvEntry {
  readonly name: string;
  readonly value: string;
  readonly line: number;
  /** Set if the value refers to a variable that is not set, and so lacks that part. */
  readonly hasGap?: boolean;
}

type Lookup = (name: string) => string | undefined;

const SKIPPED = /(?:\s|#.*)*/y;
const NAME = /(?:export[ \t]+)?([\w.[\]-]+)[ \t]*(?:([=:])|(?=\n|$|#))/y;
const RAW_ENTRY = /([^\s=]+)(?:(=)(.*)|[ \t]*(?=\n|$))/y;
const QUOTED = /[ \t]*(?:'((?:\\[^]|[^'\\])*)'|"((?:\\[^]|[^"\\])*)")[ \t]*(?:#.*)?(?=\n|$)/y;
const REST_OF_LINE = /[^\n]*/y;
const ESCAPES: Readonly<Record<string, string>> = {
  n: "\n",
  r: "\r",
  t: "\t",
  $: "$$",
  "\\": "\\",
  '"': '"',
};
const REFERENCE = /\$(?:\$|([A-Za-z_]\w*)|\{(?:([A-Za-z_]\w*)(?:(:?)([-+?])((?:\$\{[^{}]*\}|[^}])*))?\})?)/g;

interface Options {
  /** The caller's environment. As in Compose, a reference prefers it to earlier lines and to `earlier` files. */
  readonly outer: Lookup;
  readonly earlier?: ReadonlyMap<string, string>;
  /** Takes each value as it is written, like `format: raw`. */
  readonly isRaw?: boolean;
}

/** Returns a file's variables. Throws `EnvFileError`. */
export function parseEnvFile(given: string, { outer, earlier, isRaw = false }: Options): readonly EnvEntry[] {
  const text = given.replaceAll(/\r\n?/g, "\n");
  const entries = new Map<string, EnvEntry>();
  const lookup: Lookup = (name) => outer(name) ?? entries.get(name)?.value ?? earlier?.get(name);
  let [at, line] = [0, 1];
  const take = (pattern: RegExp): RegExpExecArray | null => {
    pattern.lastIndex = at;
    const found = pattern.exec(text);
    at += found?.[0].length ?? 0;
    line += (found?.[0].split("\n").length ?? 1) - 1;
    return found;
  };
  const takeValue = (start: number): Pick<EnvEntry, "value" | "hasGap"> => {
    const [, single, double] = take(QUOTED) ?? [];
    if (single !== undefined)
      return { value: single.replaceAll(/\\([^])/g, (all, one) => (one === "'" ? "'" : all)) };
    if (double !== undefined)
      return interpolate(
        double.replaceAll(/\\([^])/g, (all, one: string) => ESCAPES[one] ?? all),
        lookup,
        start,
      );
    const plain = (take(REST_OF_LINE)?.[0] ?? "").trim();
    if (/^["']/.test(plain))
      throw new EnvFileError(start, "has a quote that is not closed, or text after it");
    return interpolate(plain.replace(/ #.*/, "").trimEnd(), lookup, start);
  };
  for (take(SKIPPED); at < text.length; take(SKIPPED)) {
    const start = line;
    const [, name, separator, raw = ""] = take(isRaw ? RAW_ENTRY : NAME) ?? [];
    if (name === undefined)
      throw new EnvFileError(start, "must be NAME=VALUE, or a comment that begins with #");
    const { value, ...gap } =
      separator === undefined ? { value: lookup(name) } : isRaw ? { value: raw } : takeValue(start);
    if (value !== undefined) entries.set(name, { name, value, line: start, ...gap });
  }
  return [...entries.values()];
}

/** Expands `$NAME`, `${NAME}`, `$$`, and the forms with a default (`:-`), a replacement (`:+`) or an error (`:?`). */
function interpolate(text: string, lookup: Lookup, line: number): Pick<EnvEntry, "value" | "hasGap"> {
  let hasGap = false;
  const expand = (part: string): string =>
    part.replaceAll(
      REFERENCE,
      (all, plain?: string, braced?: string, colon?: string, operator?: string, word = "") => {
        if (all === "$$") return "$";
        const name = plain ?? braced;
        if (name === undefined)
          throw new EnvFileError(line, "has an invalid ${…}; write $$ for a dollar sign");
        const found = lookup(name);
        const value = colon && found === "" ? undefined : found;
        if (operator === "-") return value ?? expand(String(word));
        if (operator === "+") return value === undefined ? "" : expand(String(word));
        if (operator === "?" && value === undefined)
          throw new EnvFileError(line, `needs the variable ${name}${word ? `: ${String(word)}` : ""}`);
        hasGap ||= value === undefined;
        return value ?? "";
      },
    );
  const value = expand(text);
  return { value, hasGap };
}
