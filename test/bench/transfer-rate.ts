import { type ChildProcess, fork } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { link, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { systemdUnitEnv } from "#test/bench/fleet-setup.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import type { Copy, HostAddress } from "#test/bench/transfer-host.ts";
import { TcpRelay } from "#test/support/tcp-relay.ts";

const MEGABYTES = 1000;
const COPY_MS_MAX = 300_000;
const COPIES: readonly Copy[] = [
  "plain TLS copy",
  "plain TLS copy with SHA-256",
  "image",
  "backup",
  "disk move",
];

/** Measures copying a file between two processes until it is synced. A relay adds the delay, which needs no netem. */
export async function benchTransfers(report: Report, runs: number): Promise<void> {
  report.chapter(`copying ${MEGABYTES} MB to another host's disk, median of ${runs} runs, interleaved`);
  await using cleanup = new AsyncDisposableStack();
  const root = cleanup.adopt(await mkdtemp(join(tmpdir(), "muster-bench-")), (path) =>
    rm(path, { recursive: true }),
  );
  const [from, to] = [join(root, "from"), join(root, "to")];
  const checksum = await writeSource(from);
  const env = { ...process.env, ...systemdUnitEnv(join(root, "compiled")) };
  for (const roundTripMs of [0, 20]) {
    using stack = new DisposableStack();
    const delayed = async (port: number): Promise<number> =>
      roundTripMs === 0 ? port : stack.use(await TcpRelay.start(port, roundTripMs)).port;
    const start = async (directory: string) => {
      const args = [directory, checksum, String(MEGABYTES * 1e6)];
      const child = stack.use(fork(join(import.meta.dirname, "transfer-host.ts"), args, { env }));
      child.on("exit", (code) => code && child.emit("error", new Error("a host has failed")));
      const own = (await responseOf(child)) as HostAddress;
      return {
        child,
        address: { ...own, meshPort: await delayed(own.meshPort), tlsPort: await delayed(own.tlsPort) },
      };
    };
    const [sender, receiver] = await Promise.all([start(from), start(to)]);
    await Promise.all([
      responseOf(sender.child, receiver.address),
      responseOf(receiver.child, sender.address),
    ]);
    const rates = new Map(COPIES.map((copy) => [copy, [] as number[]]));
    for (let run = 0; run < runs; run += 1) {
      for (const [copy, samples] of rates) {
        await mkdir(to);
        const beganMs = performance.now();
        await responseOf(receiver.child, copy);
        samples.push((1000 * MEGABYTES) / (performance.now() - beganMs));
        await rm(to, { recursive: true });
      }
    }
    const path = roundTripMs === 0 ? "loopback" : `${roundTripMs} ms round trip`;
    for (const [copy, samples] of rates) report.row(`${copy}, ${path}`, median(samples), "MB/s");
  }
}

/** Writes one file that serves as an image, a backup and a disk. Returns its checksum. */
async function writeSource(directory: string): Promise<string> {
  const block = randomBytes(1e6);
  const blocks = Array.from({ length: MEGABYTES }, () => block);
  const checksum = blocks.reduce((hash, one) => hash.update(one), createHash("sha256")).digest("hex");
  await mkdir(join(directory, "data"), { recursive: true });
  await writeFile(join(directory, checksum), blocks, { flush: true });
  await link(join(directory, checksum), join(directory, "data", "disk-0"));
  return checksum;
}

async function responseOf(child: ChildProcess, message?: Copy | HostAddress): Promise<unknown> {
  if (message !== undefined) child.send(message);
  const [response] = (await once(child, "message", {
    signal: AbortSignal.timeout(COPY_MS_MAX),
  })) as unknown[];
  return response;
}
