import { execFile } from "node:child_process";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

const run = promisify(execFile);

/** The request that the load generator repeats. */
export interface LoadRequest {
  readonly url: string;
  readonly http1: boolean;
  readonly headers: readonly string[];
  readonly body: Uint8Array | string;
}

export interface LoadResult {
  readonly perSecond: number;
  /** Latency of each request in milliseconds. */
  readonly latencies: readonly number[];
}

/**
 * Repeats a request for `seconds` on one connection per client. Uses h2load (nghttp2), which supports both HTTP/1.1 and
 * gRPC and has little overhead. Throws if a response is not 2xx.
 */
export async function runLoad(request: LoadRequest, clients: number, seconds: number): Promise<LoadResult> {
  const dir = await mkdtemp(join(tmpdir(), "muster-bench-"));
  try {
    const [body, log] = [join(dir, "body"), join(dir, "log")];
    await writeFile(body, request.body);
    const headers = request.headers.flatMap((header) => ["-H", header]);
    const args = ["-c", String(clients), "-t", "1", "-D", String(seconds), `--log-file=${log}`];
    if (request.body.length > 0) args.push("-d", body);
    await run("h2load", [...args, ...(request.http1 ? ["--h1"] : []), ...headers, request.url]);
    const lines = (await readFile(log, "utf8")).trim().split("\n");
    const samples = lines.map((line) => line.split("\t").map(Number) as [number, number, number]);
    const bad = samples.find(([, status]) => status < 200 || status > 299);
    if (bad !== undefined) throw new Error(`${request.url} answered ${bad[1]}`);
    return { perSecond: samples.length / seconds, latencies: samples.map(([, , us]) => us / 1000) };
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}
