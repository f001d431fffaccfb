import { readdirSync, readFileSync } from "node:fs";

import { NOT_RUN } from "#test/support/manual-not-run.ts";

// Tests take their commands from the manual by `printed` and `mentioned`. test/tidy/commands.test.ts finds these calls, so their first arguments are plain texts.

const DOCS = new URL("../../docs/", import.meta.url);

/** As seen from docs/, such as `START` and `api/redis`. */
export const PAGES: readonly string[] = [
  "../README",
  ...readdirSync(DOCS, { recursive: true, encoding: "utf8" }).flatMap((file) =>
    file.endsWith(".md") ? [file.slice(0, -".md".length)] : [],
  ),
];

/** What a test has in place of a page's examples, such as names and addresses. Replaced in this order. */
type Own = Readonly<Record<string, string>>;

/** How a command begins, in a sentence. */
const COMMAND =
  /^(?:sudo )?(?:muster|systemctl|journalctl|apt-get|dpkg|curl|redis-cli|openstack|cinder|npm|npx|node) |^\.ci\//;

export const textOf = (page: string): string => readFileSync(new URL(`${page}.md`, DOCS), "utf8");

/** The blocks of a page in these languages. */
export function blocksIn(text: string, languages = "sh|bash|shell|console"): readonly string[] {
  const block = new RegExp(`^ *\`\`\`(?:${languages})\\n([^]*?)\\n *\`\`\`$`, "gm");
  return [...text.matchAll(block)].map(([, inside = ""]) => inside);
}

/** The commands in the sentences and tables of a page. */
export function mentionedIn(text: string): readonly string[] {
  const spans = text.replaceAll(/```[^]*?```/g, "").matchAll(/(`+)(?!`)(.+?)\1/g);
  return [...spans].map(([, , span = ""]) => span).filter((span) => COMMAND.test(span));
}

export const withoutComment = (line: string): string => line.replace(/ +# .*$/, "");

/** The scripts of a page, but for the lines that no test can run. */
export function scriptsIn(text: string): readonly string[] {
  const excused = NOT_RUN.flatMap(({ commands }) => commands);
  return blocksIn(text)
    .map((block) => block.split("\n").filter((line) => !excused.includes(withoutComment(line))))
    .flatMap((lines) => (lines.length === 0 ? [] : [lines.join("\n")]));
}

/** The one script of a page that begins so. */
export function printed(page: string, beginning: string, own: Own = {}): string {
  const [script, ...more] = scriptsIn(textOf(page)).filter((one) => one.startsWith(beginning));
  if (script === undefined || more.length > 0) throw new Error(`${page} must have once: ${beginning}`);
  return withOwn(script, own);
}

/** A command that some page has in a sentence or a table. Where that leaves out the arguments, the test adds them. */
export function mentioned(command: string, own: Own = {}): string {
  if (!PAGES.some((page) => mentionedIn(textOf(page)).includes(command)))
    throw new Error(`no page mentions: ${command}`);
  return withOwn(command, own);
}

type Texts<N extends number, Some extends string[] = []> = Some["length"] extends N
  ? Some
  : Texts<N, [...Some, string]>;

/** The commands of a script without their comments, for a test that looks between them. Throws when the page has got another one. */
export function commandsOf<N extends number>(script: string, count: N): Texts<N> {
  const commands = script
    .split(/\n(?! )/)
    .filter((line) => !line.startsWith("#"))
    .map(withoutComment);
  if (commands.length !== count) throw new Error(`a test runs ${count} commands of: ${script}`);
  return commands as Texts<N>;
}

/** What the settings that a page prints have under that key. */
export function printedSetting(page: string, key: string): unknown {
  const all = blocksIn(textOf(page), "json").map((block) => JSON.parse(block) as Record<string, unknown>);
  const found = all.find((settings) => key in settings);
  if (found === undefined) throw new Error(`${page} prints no setting ${key}`);
  return found[key];
}

function withOwn(script: string, own: Own): string {
  return Object.entries(own).reduce((text, [example, value]) => {
    if (!text.includes(example)) throw new Error(`there is no ${example} in: ${script}`);
    return text.replaceAll(example, () => value);
  }, script);
}
