import { execFile } from "node:child_process";

export interface CurlResult {
  /** curl's exit code: 0 for any response, 22 for a status of 400 or more with `-f`, 7 if it cannot connect. */
  readonly code: number;
  /** Standard output: the response body, or the output of curl's `-w` format. */
  readonly out: string;
}

/** Runs curl silently and without certificate checks, as the bootstrap scripts do. Never rejects. */
export function curl(...args: string[]): Promise<CurlResult> {
  return new Promise((resolve) => {
    execFile("curl", ["-s", "-k", "--max-time", "20", ...args], (error, out) => {
      resolve({ code: error === null ? 0 : Number(error.code ?? 1), out });
    });
  });
}

/** Returns the HTTP status of a curl request, or `000` if there was no response. */
export async function httpCode(...args: string[]): Promise<string> {
  return (await curl("-o", "/dev/null", "-w", "%{http_code}", ...args)).out;
}

/** Mimics `jq -r .a.b`: returns the value as text, `null` if missing, or "" for empty or invalid JSON. */
export function jq(text: string, path: string): string {
  if (text.trim() === "") return "";
  let at: unknown;
  try {
    at = JSON.parse(text) as unknown;
  } catch {
    return "";
  }
  for (const key of path.split(".")) at = (at as Record<string, unknown> | null | undefined)?.[key];
  if (typeof at === "string") return at;
  return at === undefined ? "null" : JSON.stringify(at);
}

/**
 * Polls until `check` returns a value, for up to a minute. Replaces the bootstrap scripts' retry loops, which sleep for
 * seconds and limit the number of attempts.
 */
export async function poll<T>(what: string, check: () => Promise<T | undefined>, everyMs = 150): Promise<T> {
  const deadline = Date.now() + 60_000;
  while (Date.now() < deadline) {
    const found = await check();
    if (found !== undefined) return found;
    await new Promise((resolve) => setTimeout(resolve, everyMs));
  }
  throw new Error(`gave up waiting: ${what}`);
}
