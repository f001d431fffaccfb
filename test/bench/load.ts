import { execFile } from "node:child_process";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

const run = promisify(execFile);

/** The request that the load generator repeats. */
export interface Shot {
  readonly url: string;
  readonly http1: boolean;
  readonly headers: readonly string[];
  readonly body: Uint8Array | string;
}

export interface Fired {
  readonly perSecond: number;
  /** Latency of each request in milliseconds. */
  readonly latencies: readonly number[];
}

/**
 * Repeats a request for `seconds` on one connection per client. Uses h2load (nghttp2), which supports both HTTP/1.1 and
 * gRPC and has little overhead. Throws if a response is not 2xx.
 */
export async function fire(shot: Shot, clients: number, seconds: number): Promise<Fired> {
  const dir = await mkdtemp(join(tmpdir(), "muster-bench-"));
  try {
    const [body, log] = [join(dir, "body"), join(dir, "log")];
    await writeFile(body, shot.body);
    const headers = shot.headers.flatMap((header) => ["-H", header]);
    const args = ["-c", String(clients), "-t", "1", "-D", String(seconds), `--log-file=${log}`];
    if (shot.body.length > 0) args.push("-d", body);
    await run("h2load", [...args, ...(shot.http1 ? ["--h1"] : []), ...headers, shot.url]);
    const lines = (await readFile(log, "utf8")).trim().split("\n");
    const samples = lines.map((line) => line.split("\t").map(Number) as [number, number, number]);
    const bad = samples.find(([, status]) => status < 200 || status > 299);
    if (bad !== undefined) throw new Error(`${shot.url} answered ${bad[1]}`);
    return { perSecond: samples.length / seconds, latencies: samples.map(([, , us]) => us / 1000) };
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}
