import { readFileSync } from "node:fs";
import { SourceMap, type SourceMapPayload, type SourceMapping } from "node:module";

const BUNDLED_POSITION = /(file:\/\/[^\s()]+\.js):(\d+):(\d+)/g;

/**
 * Replaces the positions in a stack trace of the minified bundle with those in the sources. The source maps are read
 * only for this call: `--enable-source-maps` would keep them in memory.
 */
export function withSourcePositions(stack: string): string {
  const maps = new Map<string, SourceMap | null>();
  return stack.replaceAll(BUNDLED_POSITION, (position, url: string, line: string, column: string) => {
    if (!maps.has(url)) maps.set(url, readSourceMap(url));
    const entry = maps.get(url)?.findEntry(Number(line) - 1, Number(column) - 1) ?? {};
    const { originalSource, originalLine = 0, originalColumn = 0 } = entry as Partial<SourceMapping>;
    return originalSource === undefined
      ? position
      : `${originalSource}:${originalLine + 1}:${originalColumn + 1}`;
  });
}

function readSourceMap(url: string): SourceMap | null {
  // An error's message can contain any URL, so only the bundle's own directory is read.
  const directory = import.meta.url.replace(/[^/]*$/, "");
  if (!url.startsWith(directory) || !/^[\w.-]+$/.test(url.slice(directory.length))) return null;
  try {
    return new SourceMap(JSON.parse(readFileSync(new URL(`${url}.map`), "utf8")) as SourceMapPayload);
  } catch {
    return null;
  }
}
