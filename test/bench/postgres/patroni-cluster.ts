import { spawn } from "node:child_process";
import { mkdir, mkdtemp, open, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { killProcessesUnder, processesUnder } from "#test/support/fleet/agent-processes.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { poll, queryOnce, type Deployment, type Primary } from "./deployment.ts";

/** PostgreSQL refuses to run as root. */
const WITHOUT_ROOT =
  process.getuid?.() === 0 ? ["unshare", "--map-user=65534", "--map-group=65534", "--"] : [];
const PASSWORD = "bench";

export interface Timing {
  readonly label: string;
  readonly dcs: { readonly ttl: number; readonly loop_wait: number; readonly retry_timeout: number };
  /** HAProxy's check of Patroni's REST API. */
  readonly check: { readonly schedule: string; readonly timeout: string };
}

/** As in the samples that come with Patroni. */
export const DEFAULT_TIMING: Timing = {
  label: "Patroni, defaults",
  dcs: { ttl: 30, loop_wait: 10, retry_timeout: 10 },
  check: { schedule: "inter 3s fall 3 rise 2", timeout: "5s" },
};

/** The minimum values in "Dynamic Configuration Settings" of Patroni's documentation, from version 3.2 on. */
export const FASTEST_TIMING: Timing = {
  label: "Patroni, fastest",
  dcs: { ttl: 20, loop_wait: 1, retry_timeout: 3 },
  check: { schedule: "inter 100ms fall 2 rise 1", timeout: "1s" },
};

interface Options {
  readonly timing: Timing;
  readonly etcdUrl: string;
  /** The directory of PostgreSQL's programs, and its parameters. */
  readonly programs: string;
  readonly parameters: Readonly<Record<string, string>>;
}

interface Member {
  readonly name: string;
  readonly port: number;
  readonly apiPort: number;
}

/** Three members of Patroni and one HAProxy on loopback. HAProxy and etcd count as hosts of their own, which never fail. */
export class PatroniCluster implements Deployment, AsyncDisposable {
  readonly label: string;
  readonly loopMs: number;
  readonly #root: string;
  readonly #members: readonly Member[];
  readonly #proxyPort: number;

  private constructor(root: string, members: readonly Member[], proxyPort: number, { label, dcs }: Timing) {
    this.label = label;
    this.loopMs = dcs.loop_wait * 1000;
    this.#root = root;
    this.#members = members;
    this.#proxyPort = proxyPort;
  }

  static async start(options: Options): Promise<PatroniCluster> {
    const members: Member[] = [];
    for (const name of ["p1", "p2", "p3"])
      members.push({ name, port: await freePort(), apiPort: await freePort() });
    const root = await mkdtemp(join(tmpdir(), "muster-bench-patroni-"));
    await using stack = new AsyncDisposableStack();
    const cluster = stack.use(new PatroniCluster(root, members, await freePort(), options.timing));
    await writeFile(join(root, "haproxy.cfg"), haproxyConfigOf(members, cluster.#proxyPort, options.timing));
    await launch(root, ["haproxy", "-f", "../haproxy.cfg"]);
    for (const member of members) {
      const directory = join(root, member.name);
      await mkdir(directory);
      const config = patroniConfigOf(member, { scope: basename(root), directory }, options);
      await writeFile(join(directory, "patroni.yml"), JSON.stringify(config));
      await cluster.#boot(member);
      // A member that finds no leader would wait for a whole loop.
      await poll("Patroni has a primary", () => cluster.#get(members[0], "primary"));
    }
    const admin = urlOf("postgres", (await cluster.#whole()).port);
    await queryOnce(admin, `CREATE ROLE shop LOGIN PASSWORD '${PASSWORD}'`);
    await queryOnce(admin, "CREATE DATABASE shop OWNER shop");
    stack.move();
    return cluster;
  }

  /** Sets for how long Patroni restarts a crashed primary in place. With 0, it fails over at once. */
  async setPrimaryStartTimeout(seconds: number): Promise<void> {
    const body = JSON.stringify({ primary_start_timeout: seconds });
    const response = await fetch(apiUrlOf(await this.#whole(), "config"), { method: "PATCH", body });
    if (!response.ok) throw new Error(`Patroni refuses the change: ${await response.text()}`);
  }

  async settle(): Promise<Primary> {
    const primary = await this.#whole();
    const url = urlOf("shop", this.#proxyPort);
    await poll("HAProxy has found the primary", () => queryOnce(url, "SELECT pg_current_wal_lsn()"));
    // This is the best case for a restart in place, which replays the WAL since the last checkpoint.
    await queryOnce(urlOf("postgres", primary.port), "CHECKPOINT");
    const directory = join(this.#root, primary.name);
    return {
      url,
      directUrl: urlOf("shop", primary.port),
      dataDirectory: join(directory, "data"),
      processes: () => processesUnder(directory),
      boot: () => this.#boot(primary),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await killProcessesUnder(this.#root);
    await rm(this.#root, { recursive: true, force: true, maxRetries: 5 });
  }

  /** Returns the primary once both standbys stream, and etcd records one as synchronous, which a failover requires. */
  #whole(): Promise<Member> {
    return poll(`${this.label} is whole`, async () => {
      const ask = (path: string) => Promise.all(this.#members.map((member) => this.#get(member, path)));
      const [primaries, synchronous] = [await ask("primary"), await ask("synchronous")];
      const at = primaries.findIndex((status) => status !== null);
      const streaming = primaries[at]?.replication?.filter(({ state }) => state === "streaming") ?? [];
      const isWhole = streaming.length === 2 && synchronous.some((status) => status !== null);
      return isWhole ? (this.#members[at] ?? null) : null;
    });
  }

  /** Returns a member's status if it has the role, else null. */
  async #get(member: Member | undefined, role: string) {
    const response = await fetch(apiUrlOf(member, role), { signal: AbortSignal.timeout(5000) });
    const status = (await response.json()) as {
      readonly replication?: readonly { readonly state: string }[];
    };
    return response.ok ? status : null;
  }

  #boot({ name }: Member): Promise<void> {
    return launch(join(this.#root, name), [...WITHOUT_ROOT, "patroni", "../patroni.yml"]);
  }
}

const urlOf = (user: string, port: number): string =>
  `postgresql://${user}:${PASSWORD}@127.0.0.1:${port}/${user}`;
const apiUrlOf = (member: Member | undefined, path: string): string =>
  `http://127.0.0.1:${member?.apiPort}/${path}`;

/** Starts a program in a session of its own, as muster does, so that the scheduler treats both alike. */
async function launch(directory: string, [program = "", ...args]: readonly string[]): Promise<void> {
  // `processesUnder` finds it by this directory.
  const cwd = join(directory, "run");
  await mkdir(cwd, { recursive: true });
  await using log = await open(join(cwd, "output.log"), "a");
  const env = { PATH: process.env["PATH"], HOME: cwd };
  spawn(program, args, { cwd, env, detached: true, stdio: ["ignore", log.fd, log.fd] }).unref();
}

function patroniConfigOf(
  { name, port, apiPort }: Member,
  { scope, directory }: { readonly scope: string; readonly directory: string },
  { timing, etcdUrl, programs, parameters }: Options,
): object {
  const at = (one: number) => ({ listen: `127.0.0.1:${one}`, connect_address: `127.0.0.1:${one}` });
  return {
    scope,
    name,
    restapi: at(apiPort),
    etcd3: { host: new URL(etcdUrl).host },
    watchdog: { mode: "off" },
    bootstrap: {
      dcs: {
        ...timing.dcs,
        synchronous_mode: true,
        // Like muster's `safe`, it then never acknowledges a commit that only the primary has.
        synchronous_mode_strict: true,
        postgresql: { use_pg_rewind: true, parameters },
      },
      initdb: [{ encoding: "UTF8" }, { locale: "C.UTF-8" }, "data-checksums"],
    },
    postgresql: {
      ...at(port),
      bin_dir: programs,
      data_dir: join(directory, "data"),
      pgpass: join(directory, "pgpass"),
      basebackup: [{ checkpoint: "fast" }],
      pg_hba: ["all", "replication"].map((database) => `host ${database} all 127.0.0.1/32 scram-sha-256`),
      authentication: {
        superuser: { username: "postgres", password: PASSWORD },
        replication: { username: "replicator", password: PASSWORD },
      },
      parameters: { unix_socket_directories: directory },
    },
  };
}

/** Patroni's sample, except for `maxconn`: abandoned attempts at a silent server would use up its 100. */
function haproxyConfigOf(members: readonly Member[], port: number, { check }: Timing): string {
  return `global
  maxconn 2000
defaults
  mode tcp
  retries 2
  timeout client 30m
  timeout connect 4s
  timeout server 30m
  timeout check ${check.timeout}
listen primary
  bind 127.0.0.1:${port}
  option httpchk
  http-check expect status 200
  default-server ${check.schedule} on-marked-down shutdown-sessions
${members.map((one) => `  server ${one.name} 127.0.0.1:${one.port} maxconn 2000 check port ${one.apiPort}\n`).join("")}`;
}
