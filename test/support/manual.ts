import { readFileSync } from "node:fs";

/** The shell scripts of a page of the manual, such as `START`. */
export function scriptsOf(page: string): readonly string[] {
  const text = readFileSync(new URL(`../../docs/${page}.md`, import.meta.url), "utf8");
  return [...text.matchAll(/^```sh\n([^]*?)\n```/gm)].map(([, script = ""]) => script);
}

/** The one script of a page that begins so. `own`: what a test has in place of the page's examples, such as addresses. */
export function printed(page: string, beginning: string, own: Readonly<Record<string, string>> = {}): string {
  const [script, ...more] = scriptsOf(page).filter((one) => one.startsWith(beginning));
  if (script === undefined || more.length > 0) throw new Error(`${page} must have once: ${beginning}`);
  return Object.entries(own).reduce((text, [example, value]) => {
    if (!text.includes(example)) throw new Error(`${page} has no ${example} in: ${script}`);
    return text.replaceAll(example, () => value);
  }, script);
}

/** The commands of muster in the sentences and tables of a page. */
export function mentionedIn(page: string): readonly string[] {
  const text = readFileSync(new URL(`../../docs/${page}.md`, import.meta.url), "utf8");
  const prose = text.replaceAll(/```[^]*?```/g, "");
  return [...prose.matchAll(/`(muster [^`]+)`/g)].map(([, command = ""]) => command);
}
