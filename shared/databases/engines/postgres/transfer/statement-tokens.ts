// Finds the names in the few statements that an import rewrites. As in script-scanner.ts, a character is a byte.

export interface Token {
  readonly text: string;
  /** The text in upper case if it is a bare word, else the text. */
  readonly word: string;
  readonly start: number;
  readonly end: number;
}

/** A name as it stands in a statement, for use in a pattern. */
export const NAME = String.raw`(?:"(?:[^"]|"")+"|[^\s"';,()]+)`;

const TOKEN =
  /--[^\n]*|\/\*[^]*?\*\/|"(?:[^"]|"")*"|[Ee]'(?:[^'\\]|''|\\[^])*'|'(?:[^']|'')*'|[\w$\x80-\xFF]+|[^ \t\r\n\f]/g;

/** Returns the tokens outside of parentheses. */
export function outerTokensOf(statement: string): readonly Token[] {
  const tokens: Token[] = [];
  let depth = 0;
  for (const { 0: text, index: start } of statement.matchAll(TOKEN)) {
    if (text === "(" || text === ")") depth += text === "(" ? 1 : -1;
    else if (depth === 0 && !/^(?:--|\/\*)/.test(text))
      tokens.push({
        text,
        word: /^\w+$/.test(text) ? text.toUpperCase() : text,
        start,
        end: start + text.length,
      });
  }
  return tokens;
}

/** Returns the name that PostgreSQL reads from a quoted or bare one. */
export function unquoteName(text: string): string {
  return text.startsWith('"')
    ? text.slice(1, -1).replaceAll('""', '"')
    : text.replaceAll(/[A-Z]/g, (letter) => letter.toLowerCase());
}

export function quoteName(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** The result does not depend on `standard_conforming_strings`. */
export function quoteText(text: string): string {
  return `E'${text.replaceAll(/['\\]/g, "$&$&")}'`;
}
