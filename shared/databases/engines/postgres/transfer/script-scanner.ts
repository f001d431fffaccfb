// Splits a script for psql into its parts, so that no psql needs to read it. The text has one character for each byte,
// because the server converts the script's encoding. A wrong split can only make a statement fail.

export type ScriptPart =
  /** `text` has no leading comments. `line` is where it begins. */
  | { readonly type: "statement"; readonly text: string; readonly line: number }
  /** A line between statements that is a comment, or a backslash command of psql. */
  | { readonly type: "comment" | "command"; readonly text: string; readonly line: number }
  /** A piece of the data that follows `COPY … FROM stdin`, and its end. */
  | { readonly type: "rows"; readonly text: string }
  | { readonly type: "endOfRows" };

const STATEMENT_MIB_MAX = 64;
const TOKEN =
  /--|\/\*|[Ee]'|[A-Za-z_\x80-\xFF][\w$\x80-\xFF]*|\$(?:[A-Za-z_\x80-\xFF][\w\x80-\xFF]*)?\$|[^ \t\r\n\f]/g;
const END_OF_ROWS = /\n\\\.\r?\n/;
const END_OF_ROWS_CHARS_MAX = "\\.\r".length;
const ROUTINE = /^CREATE\s+(?:OR\s+REPLACE\s+)?(?:FUNCTION|PROCEDURE)\b/i;

export function isCopyFromScript(statement: string): boolean {
  return /^COPY\s/i.test(statement) && /\sFROM\s+stdin\b/i.test(statement);
}

/** Takes a script in pieces of any size. Throws for a script that is cut short, or has too long a statement. */
export class ScriptScanner {
  #parts: ScriptPart[] = [];
  /** The beginning of a line whose end has not arrived. */
  #rest = "";
  #line = 1;
  #rows: "atLineStart" | "inLine" | null = null;
  /** The earlier lines of an unfinished statement. */
  #statement: { text: string; readonly line: number } | null = null;
  /** What ends the string, name or comment that is open. */
  #closer: { readonly text: string; readonly hasEscapes: boolean } | null = null;
  #commentDepth = 0;
  /** Open parentheses and blocks of `BEGIN ATOMIC`, in which a semicolon ends no statement. */
  #depth = 0;
  #blocks = 0;
  #lastToken = "";
  #hasStandardStrings = true;

  push(text: string): readonly ScriptPart[] {
    for (let at = 0; at < text.length;)
      at = this.#rows === null ? this.#takeLine(text, at) : this.#takeRows(text, at);
    if (this.#rest.length + (this.#statement?.text.length ?? 0) > STATEMENT_MIB_MAX * 2 ** 20)
      throw new Error(
        `line ${this.#statement?.line ?? this.#line} begins a statement of over ${STATEMENT_MIB_MAX} MiB; dump without --inserts`,
      );
    return this.#parts.splice(0);
  }

  end(): readonly ScriptPart[] {
    const parts = this.push("\n");
    if (this.#rows !== null) throw new Error("the file is incomplete: it ends within a table's rows");
    if (this.#statement !== null)
      throw new Error(`the file is incomplete: the statement in line ${this.#statement.line} has no end`);
    return parts;
  }

  #takeLine(text: string, from: number): number {
    const end = text.indexOf("\n", from) + 1;
    if (end === 0) {
      this.#rest += text.slice(from);
      return text.length;
    }
    this.#scan(this.#rest + text.slice(from, end));
    this.#rest = "";
    this.#line += 1;
    return end;
  }

  #takeRows(text: string, from: number): number {
    const carried = this.#rest.length;
    const rows = this.#rest + text.slice(from);
    const marker = END_OF_ROWS.exec(`${this.#rows === "atLineStart" ? "\n" : " "}${rows}`);
    const lastLine = rows.lastIndexOf("\n") + 1;
    const mayBeMarker =
      (lastLine > 0 || this.#rows === "atLineStart") && rows.length - lastLine <= END_OF_ROWS_CHARS_MAX;
    const data = rows.slice(0, marker?.index ?? (mayBeMarker ? lastLine : rows.length));
    for (let at = data.indexOf("\n"); at !== -1; at = data.indexOf("\n", at + 1)) this.#line += 1;
    if (data !== "") this.#parts.push({ type: "rows", text: data });
    if (marker === null) {
      [this.#rest, this.#rows] = [rows.slice(data.length), mayBeMarker ? "atLineStart" : "inLine"];
      return text.length;
    }
    this.#parts.push({ type: "endOfRows" });
    [this.#rest, this.#rows] = ["", null];
    this.#line += 1;
    return from - carried + marker.index + marker[0].length - 1;
  }

  #scan(line: string): void {
    let start = 0;
    for (let at = this.#skipEnclosed(line, 0); this.#rows === null; at = this.#skipEnclosed(line, at)) {
      TOKEN.lastIndex = at;
      const { 0: token, index } = TOKEN.exec(line) ?? { index: 0 };
      if (token === undefined) break;
      at = index + token.length;
      if (token === "--" || (token === "\\" && this.#statement === null)) {
        const type = token === "--" ? "comment" : "command";
        if (this.#statement === null)
          this.#parts.push({ type, text: line.slice(index).trimEnd(), line: this.#line });
        break;
      }
      if (token === "/*") {
        this.#commentDepth = 1;
        continue;
      }
      if (this.#statement === null) [this.#statement, start] = [{ text: "", line: this.#line }, index];
      if (token === ";" && this.#depth + this.#blocks <= 0)
        this.#finish(this.#statement.text + line.slice(start, at), this.#statement.line);
      else this.#note(token, () => (this.#statement?.text ?? "") + line.slice(start));
    }
    if (this.#statement !== null) this.#statement.text += line.slice(start);
  }

  #note(token: string, statement: () => string): void {
    const word = token.toUpperCase();
    if (word === "'" || word === "E'")
      this.#closer = { text: "'", hasEscapes: word === "E'" || !this.#hasStandardStrings };
    else if (word === '"' || (word.length > 1 && word.startsWith("$")))
      this.#closer = { text: token, hasEscapes: false };
    else if (word === "(" || word === ")") this.#depth += word === "(" ? 1 : -1;
    else if (this.#blocks === 0)
      this.#blocks = Number(word === "ATOMIC" && this.#lastToken === "BEGIN" && ROUTINE.test(statement()));
    else if (word === "CASE" || word === "END") this.#blocks += word === "CASE" ? 1 : -1;
    this.#lastToken = word;
  }

  #finish(text: string, line: number): void {
    this.#parts.push({ type: "statement", text, line });
    [this.#statement, this.#depth] = [null, 0];
    if (isCopyFromScript(text)) this.#rows = "atLineStart";
    const [, value] = /^SET standard_conforming_strings = '?(on|off)/i.exec(text) ?? [];
    if (value !== undefined) this.#hasStandardStrings = value.toLowerCase() === "on";
  }

  /** Returns where the open string, name or comment ends, or the line's length. */
  #skipEnclosed(line: string, from: number): number {
    if (this.#closer?.hasEscapes === false) {
      const end = line.indexOf(this.#closer.text, from);
      if (end === -1) return line.length;
      const { length } = this.#closer.text;
      this.#closer = null;
      return end + length;
    }
    if (this.#closer === null && this.#commentDepth === 0) return from;
    const pattern = this.#closer === null ? /\/\*|\*\//g : /\\.|''?/gs;
    pattern.lastIndex = from;
    for (const { 0: found, index } of line.matchAll(pattern)) {
      if (found === "'") this.#closer = null;
      if (found === "/*" || found === "*/") this.#commentDepth += found === "/*" ? 1 : -1;
      if (this.#closer === null && this.#commentDepth === 0) return index + found.length;
    }
    return line.length;
  }
}
