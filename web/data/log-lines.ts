import { escapeControlsInLines } from "#shared/lib/escape-control-chars.ts";

const LINE_CHARS_MAX = 4000;
/** An instance that prints much must not push out the last words of a failed one. */
const LINES_PER_SOURCE_MAX = 200;
const LINES_MAX = 2000;
/** The sequences with which programs set colours and move the cursor. */
// oxlint-disable-next-line no-control-regex -- they are what is looked for
const CONTROL_SEQUENCES = /\u001b\[[0-?]*[ -/]*[@-~]/g;

export interface LogLine {
  readonly source: string;
  readonly text: string;
  /** Whether the line's end has yet to arrive. */
  readonly isOpen: boolean;
}

/** Removes the colours from a program's output, and makes its other control characters visible. */
export function plainOutput(printed: string): string {
  const text = printed.replaceAll(CONTROL_SEQUENCES, "").replaceAll("\r\n", "\n");
  return text.split("\t").map(escapeControlsInLines).join("\t");
}

/** Appends a source's further output to the lines of a log, and drops the oldest ones. */
export function withOutput(lines: readonly LogLine[], source: string, output: string): readonly LogLine[] {
  if (output === "") return lines;
  const open = lines.findLast((line) => line.source === source && line.isOpen);
  const texts = `${open?.text ?? ""}${output}`.split(/\r?\n/).slice(-LINES_PER_SOURCE_MAX - 1);
  const added = texts.flatMap((text, at) => {
    const isOpen = at === texts.length - 1;
    return isOpen && text === "" ? [] : { source, text: text.slice(0, LINE_CHARS_MAX), isOpen };
  });
  const all = [...lines.filter((line) => line !== open), ...added];
  const dropped = new Set(all.filter((line) => line.source === source).slice(0, -LINES_PER_SOURCE_MAX));
  return all.filter((line) => !dropped.has(line)).slice(-LINES_MAX);
}
