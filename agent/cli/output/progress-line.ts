import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const REDRAW_INTERVAL_MS = 1000;
const CLEAR_LINE = "\r\u001B[K";

type Terminal = Pick<NodeJS.WriteStream, "isTTY" | "columns"> & { write(text: string): unknown };

/**
 * Runs `work`, and from its first second on shows the elapsed time and its last reported status on one terminal line.
 * Erases the line at the end. Writes nothing to a pipe or file.
 */
export async function withProgress<T>(
  work: (report: (status: string) => void) => Promise<T>,
  terminal: Terminal = process.stderr,
): Promise<T> {
  if (!terminal.isTTY) return work(() => {});
  const startedMs = performance.now();
  let status = "";
  let line = "";
  const timer = setInterval(() => {
    line = `[${Math.round((performance.now() - startedMs) / 1000)} s] ${escapeControls(status)}`;
    // A line that wraps cannot be erased. A terminal of unknown size reports 0 columns.
    terminal.write(CLEAR_LINE + line.slice(0, (terminal.columns || 80) - 1));
  }, REDRAW_INTERVAL_MS);
  try {
    return await work((text) => (status = text));
  } finally {
    clearInterval(timer);
    if (line !== "") terminal.write(CLEAR_LINE);
  }
}
