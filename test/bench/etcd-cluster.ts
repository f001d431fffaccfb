import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { LoadRequest } from "./load-generator.ts";

/** etcd listens below the ephemeral port range, which agents of earlier runs have used heavily. */
const FIRST_PORT = 22_379;
/** The secured cluster has its own ports so that both etcd clusters can run at once. */
const SECURED_FIRST_PORT = FIRST_PORT + 20;
/** etcd requires its first user to be named `root`. */
const ROOT = { name: "root", password: "bench" } as const;

interface EtcdOptions {
  /** Encrypts peer traffic and authenticates every request, as muster always does. */
  readonly secured?: boolean;
}

/** A three-member etcd cluster on loopback, started as etcd documents it, on the same disk as the agents. */
export class EtcdCluster implements AsyncDisposable {
  readonly #root: string;
  readonly #children: ChildProcess[];
  readonly #firstPort: number;
  #authHeaders: readonly string[] = [];

  private constructor(root: string, children: ChildProcess[], firstPort: number) {
    this.#root = root;
    this.#children = children;
    this.#firstPort = firstPort;
  }

  static async start({ secured = false }: EtcdOptions = {}): Promise<EtcdCluster> {
    const root = await mkdtemp(join(tmpdir(), "muster-bench-etcd-"));
    const numbers = [0, 1, 2];
    const firstPort = secured ? SECURED_FIRST_PORT : FIRST_PORT;
    const clientUrl = (n: number): string => urlOf(firstPort + n);
    const peerUrl = (n: number): string => `http${secured ? "s" : ""}://127.0.0.1:${firstPort + 10 + n}`;
    const all = numbers.map((n) => `e${n}=${peerUrl(n)}`).join(",");
    const children = numbers.map((n) =>
      spawn(
        "etcd",
        [
          ["--name", `e${n}`],
          ["--data-dir", join(root, `e${n}`)],
          ["--listen-client-urls", clientUrl(n)],
          ["--advertise-client-urls", clientUrl(n)],
          ["--listen-peer-urls", peerUrl(n)],
          ["--initial-advertise-peer-urls", peerUrl(n)],
          ["--initial-cluster", all],
          ["--initial-cluster-token", String(firstPort)],
          secured ? ["--peer-auto-tls"] : [],
        ].flat(),
        { stdio: "ignore" },
      ),
    );
    const cluster = new EtcdCluster(root, children, firstPort);
    for (let attempt = 0; ; attempt += 1) {
      const leader = await cluster.leaderUrl().catch(() => null);
      // If a member has exited, any response came from a leftover etcd on the same ports.
      if (children.some(({ exitCode }) => exitCode !== null)) {
        await cluster[Symbol.asyncDispose]();
        throw new Error("a member of etcd has ended; is another one left over on its ports?");
      }
      if (leader !== null) {
        if (secured) await cluster.#enableAuth();
        return cluster;
      }
      if (attempt > 200) throw new Error("etcd elects no leader");
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }

  get pids(): readonly number[] {
    return this.#children.map(({ pid }) => pid ?? Number.NaN);
  }

  async leaderUrl(): Promise<string> {
    for (const n of [0, 1, 2]) {
      const url = urlOf(this.#firstPort + n);
      const status = await post<{ header?: { member_id?: string }; leader?: string }>(
        url,
        "maintenance/status",
      );
      if (status.leader !== undefined && status.leader === status.header?.member_id) return url;
    }
    throw new Error("no member of etcd leads");
  }

  /** Returns the process ids, the leader's first. */
  async pidsFromLeader(): Promise<readonly number[]> {
    const leader = Number(new URL(await this.leaderUrl()).port) - this.#firstPort;
    return [...this.pids.slice(leader), ...this.pids.slice(0, leader)];
  }

  async #enableAuth(): Promise<void> {
    const url = await this.leaderUrl();
    await post(url, "auth/user/add", ROOT);
    await post(url, "auth/role/add", { name: ROOT.name });
    await post(url, "auth/user/grant", { user: ROOT.name, role: ROOT.name });
    await post(url, "auth/enable");
    const { token } = await post<{ token: string }>(url, "auth/authenticate", ROOT);
    this.#authHeaders = [`token: ${token}`];
  }

  /** Builds a gRPC put request as etcd's own clients send it (etcdserverpb.KV/Put). */
  async put(key: string, value: string): Promise<LoadRequest> {
    const message = Buffer.concat([field(1, key), field(2, value)]);
    const frame = Buffer.alloc(5);
    frame.writeUInt32BE(message.length, 1);
    return {
      url: `${await this.leaderUrl()}/etcdserverpb.KV/Put`,
      http1: false,
      headers: ["content-type: application/grpc", "te: trailers", ...this.#authHeaders],
      body: Buffer.concat([frame, message]),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(
      this.#children.map(async (child) => {
        const ended = once(child, "exit");
        child.kill("SIGKILL");
        if (child.exitCode === null) await ended;
      }),
    );
    await rm(this.#root, { recursive: true, force: true });
  }
}

function urlOf(port: number): string {
  return `http://127.0.0.1:${port}`;
}

async function post<T>(url: string, path: string, body: object = {}): Promise<T> {
  const response = await fetch(`${url}/v3/${path}`, { method: "POST", body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`etcd answered ${response.status} to ${path}`);
  return (await response.json()) as T;
}

/** Encodes a length-delimited protobuf field of up to 127 bytes. */
function field(number: number, text: string): Buffer {
  const bytes = Buffer.from(text);
  if (bytes.length > 127) throw new Error("a longer field needs a longer length");
  return Buffer.concat([Buffer.from([(number << 3) | 2, bytes.length]), bytes]);
}
