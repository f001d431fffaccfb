import { readdirSync, readFileSync } from "node:fs";

import { UNTESTED_COMMANDS } from "#test/support/manual/untested-doc-commands.ts";

// Tests load commands from the documentation with `printed` and `mentioned`. test/tidy/doc-commands.test.ts searches for
// these calls, so their leading arguments must be string literals.

const DOCS = new URL("../../../docs/", import.meta.url);

/** The files of the pages, by names such as `START` and `api/redis`, which omit the part of the manual. */
const FILES: ReadonlyMap<string, string> = new Map(
  ["../README.md", ...readdirSync(DOCS, { recursive: true, encoding: "utf8" })]
    .filter((file) => file.endsWith(".md"))
    .map((file) => [file.replaceAll(/^[^/]+\/|\.md$/g, ""), file]),
);

export const PAGES: readonly string[] = [...FILES.keys()];

/** Maps example values in the documentation, such as addresses, to the test's values. Applied in order. */
type Substitutions = Readonly<Record<string, string>>;

/** Matches inline code that is a shell command. */
const COMMAND =
  /^(?:sudo )?(?:muster|systemctl|journalctl|apt-get|dpkg|curl|redis-cli|openstack|cinder|npm|npx|node) |^\.ci\//;

export function readPage(page: string): string {
  const file = FILES.get(page);
  if (file === undefined) throw new Error(`the manual has no page ${page}`);
  return readFileSync(new URL(file, DOCS), "utf8");
}

/** Returns a page's fenced code blocks in the given languages. */
export function blocksIn(text: string, languages = "sh|bash|shell|console"): readonly string[] {
  const block = new RegExp(`^ *\`\`\`(?:${languages})\\n([^]*?)\\n *\`\`\`$`, "gm");
  return [...text.matchAll(block)].map(([, inside = ""]) => inside);
}

/** Returns the inline commands in a page's prose and tables. */
export function mentionedIn(text: string): readonly string[] {
  const spans = text.replaceAll(/```[^]*?```/g, "").matchAll(/(`+)(?!`)(.+?)\1/g);
  return [...spans].map(([, , span = ""]) => span).filter((span) => COMMAND.test(span));
}

export const withoutComment = (line: string): string => line.replace(/ +# .*$/, "");

/** Returns a page's shell scripts without the lines that no test can run. */
export function scriptsIn(text: string): readonly string[] {
  const exempt = UNTESTED_COMMANDS.flatMap(({ commands }) => commands);
  return blocksIn(text)
    .map((block) => block.split("\n").filter((line) => !exempt.includes(withoutComment(line))))
    .flatMap((lines) => (lines.length === 0 ? [] : [lines.join("\n")]));
}

/** Returns the page's script that starts with `beginning`. Throws unless there is exactly one. */
export function printed(page: string, beginning: string, substitutions: Substitutions = {}): string {
  const [script, ...more] = scriptsIn(readPage(page)).filter((one) => one.startsWith(beginning));
  if (script === undefined || more.length > 0) throw new Error(`${page} must have once: ${beginning}`);
  return substitute(script, substitutions);
}

/** Returns the command after checking that a page mentions it inline. The test appends any omitted arguments. */
export function mentioned(command: string, substitutions: Substitutions = {}): string {
  if (!PAGES.some((page) => mentionedIn(readPage(page)).includes(command)))
    throw new Error(`no page mentions: ${command}`);
  return substitute(command, substitutions);
}

/** Returns a script that saves the page's first manifest containing `text` as cluster.yaml. */
export function savingManifest(page: string, text: string, substitutions: Substitutions = {}): string {
  const manifest = blocksIn(readPage(page), "yaml").find((block) => block.includes(text));
  if (manifest === undefined) throw new Error(`${page} has no manifest with: ${text}`);
  return `cat >cluster.yaml <<'END'\n${substitute(manifest, substitutions)}\nEND\n`;
}

type Texts<N extends number, Some extends string[] = []> = Some["length"] extends N
  ? Some
  : Texts<N, [...Some, string]>;

/**
 * Splits a script into commands without comments, so that a test can assert between them. Throws unless there are
 * exactly `count`.
 */
export function commandsOf<N extends number>(script: string, count: N): Texts<N> {
  const commands = script
    .split(/\n(?! )/)
    .filter((line) => !line.startsWith("#"))
    .map(withoutComment);
  if (commands.length !== count) throw new Error(`a test runs ${count} commands of: ${script}`);
  return commands as Texts<N>;
}

/** Returns the value of `key` in a page's JSON configuration examples. */
export function documentedSetting(page: string, key: string): unknown {
  const all = blocksIn(readPage(page), "json").map((block) => JSON.parse(block) as Record<string, unknown>);
  const found = all.find((settings) => key in settings);
  if (found === undefined) throw new Error(`${page} prints no setting ${key}`);
  return found[key];
}

function substitute(script: string, substitutions: Substitutions): string {
  return Object.entries(substitutions).reduce((text, [example, value]) => {
    if (!text.includes(example)) throw new Error(`there is no ${example} in: ${script}`);
    return text.replaceAll(example, () => value);
  }, script);
}
