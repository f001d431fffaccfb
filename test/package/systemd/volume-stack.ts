import { EventEmitter, once } from "node:events";
import { existsSync } from "node:fs";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { createInterface } from "node:readline";
import { isDeepStrictEqual } from "node:util";

import { expect, vi } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";

import { addDebianImages } from "./debian-images.ts";
import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";
import type { VolumeSummary } from "#shared/contract/volumes.ts";

// MariaDB, a SQLite database that two services write, and Gitea, on named volumes of three packaged hosts. Their clients
// run in the network of a fourth.

export const VOLUME_STACK_SKIP_REASON =
  CONTAINER_SKIP_REASON ??
  OCI_SKIP_REASON ??
  (existsSync("/opt/muster-tests/gitea") ? null : ".ci/setup installs Gitea with micromamba");
const SERVICES = ["mariadb", "web", "worker", "gitea"] as const;
export const VOLUMES = ["mysql", "shared", "repositories"] as const;
type Service = (typeof SERVICES)[number];

const PASSWORD = "correct-horse-battery";
const CLIENTS = join(import.meta.dirname, "../../support/instances/volume-clients.py");
const PATIENT = { timeout: 240_000, interval: 500 };
const REBUILT = { timeout: 600_000, interval: 3000 };

const SQLITE_SERVICE = String.raw`
import http.server, json, os, signal, sqlite3
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
db = sqlite3.connect("/data/db", isolation_level=None, timeout=60)
db.executescript("pragma journal_mode=wal; pragma synchronous=full; create table if not exists t(who, n, note)")
class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, value):
        self.send_response(200); self.end_headers(); self.wfile.write(json.dumps(value).encode())
    def do_POST(self):
        db.execute("insert into t values(?, ?, randomblob(2000))", self.path.split("/")[1:]); self.answer(None)
    def do_GET(self):
        rows = [int(n) for (n,) in db.execute("select n from t where who = ?", [self.path[1:]])]
        self.answer([rows, db.execute("pragma integrity_check").fetchone()[0]] if self.path != "/" else None)
    def log_message(*_): pass
http.server.HTTPServer(("", 80), Handler).serve_forever()`;

const sqlite = (port: number) => ({
  image: "python",
  command: ["python3", "/service.py"],
  files: { "/service.py": { text: SQLITE_SERVICE } },
  container_port: 80,
  port,
  health: "/",
  update: { min_healthy_s: 1 },
  volumes: { "/data": "shared" },
});

export const MANIFEST = {
  volumes: { mysql: { size: "4G" }, shared: { size: "64M" }, repositories: {} },
  instances: {
    mariadb: {
      image: "mariadb",
      memory: "1G",
      publish: ["3306:3306"],
      volumes: { "/var/lib/mysql": "mysql" },
      env: {
        MARIADB_ROOT_PASSWORD: PASSWORD,
        MARIADB_DATABASE: "shop",
        MARIADB_USER: "shop",
        MARIADB_PASSWORD: PASSWORD,
      },
    },
    gitea: {
      image: "gitea",
      // git leaves its lock files behind when it is killed, as on any disk.
      entrypoint: ["sh", "-c", "find /data -path '*.git/*.lock' -delete; exec /entrypoint"],
      memory: "1G",
      publish: ["3000:3000"],
      volumes: { "/data": "repositories" },
      env: { GITEA_PASSWORD: PASSWORD },
    },
  },
  scaling_groups: { web: sqlite(8081), worker: sqlite(8082) },
};

const addressOf = (host: string): string => host.replace("h", "10.88.0.");

const applyScript = (manifest: object): string =>
  `cat >/srv/stack.json <<'END'\n${JSON.stringify(manifest)}\nEND\nmuster apply -f /srv/stack.json`;

export class VolumeStack implements AsyncDisposable {
  readonly hosts: SystemdHosts;
  /** A host that is up. */
  witness = "h1";
  readonly #stack: AsyncDisposableStack;
  readonly #events = new EventEmitter();
  readonly #clients: ReturnType<SystemdHosts["beside"]>;

  private constructor(
    hosts: SystemdHosts,
    clients: ReturnType<SystemdHosts["beside"]>,
    stack: AsyncDisposableStack,
  ) {
    this.hosts = hosts;
    this.#clients = clients;
    createInterface(clients.stdout).on("line", (line) =>
      this.#events.emit(line.split(" ")[0] ?? "", line.slice(line.indexOf(" "))),
    );
    this.#stack = stack;
  }

  static async start(deb: string): Promise<VolumeStack> {
    await using stack = new AsyncDisposableStack();
    const { path: directory } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-volumes-")));
    const hosts = stack.use(await SystemdHosts.boot(NAMES.length + 1, undefined, { dataDiskGib: 24 }));
    await Promise.all(
      NAMES.map(async (host) => {
        await hosts.put(host, deb, "/srv");
        await hosts.run(
          host,
          `mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}\n${ADD_LOOP_DEVICES}\napt-get install -y /srv/${basename(deb)}`,
        );
      }),
    );
    const joins = (await hosts.run("h1", "muster up")).match(/(?<=^sudo )muster join .*$/gm) ?? [];
    for (const [at, host] of NAMES.slice(1).entries()) await hosts.run(host, joins[at] ?? "false");
    await untilAlive(hosts, NAMES.length);
    await addDebianImages(hosts, ["python", "mariadb", "gitea"]);
    await hosts.run("h1", applyScript(MANIFEST));
    const clients = hosts.beside("h4", [
      "/usr/bin/python3",
      CLIENTS,
      directory,
      PASSWORD,
      ...NAMES.map(addressOf),
    ]);
    stack.defer(() => void clients.kill("SIGKILL"));
    return new VolumeStack(hosts, clients, stack.move());
  }

  run(script: string, host = this.witness): Promise<string> {
    return this.hosts.run(host, script);
  }

  apply(manifest: object): Promise<string> {
    return this.run(applyScript(manifest));
  }

  async volumes(): Promise<VolumeSummary[]> {
    return JSON.parse(await this.run("muster volumes --json")) as VolumeSummary[];
  }

  async volume(name: (typeof VOLUMES)[number]): Promise<VolumeSummary> {
    return (await this.volumes()).find((one) => one.name === name) as VolumeSummary;
  }

  /** Resolves once these services have acknowledged two more writes. */
  async untilWritten(services: readonly Service[] = SERVICES): Promise<void> {
    const signal = AbortSignal.timeout(PATIENT.timeout);
    const written = services.map(async (service) => {
      // The first may have been under way.
      for (let count = 0; count < 2; count += 1)
        await once(this.#events, service, { signal }).catch(() => this.#fail(`${service} takes no writes`));
    });
    await Promise.all(written);
  }

  /** Resolves once every volume has two copies. */
  async untilRedundant(): Promise<void> {
    const check = async (): Promise<void> => {
      const lagging = (await this.volumes()).filter(({ state }) => state !== "two_copies");
      if (lagging.length > 0) throw new Error(JSON.stringify(lagging));
    };
    await vi.waitFor(check, REBUILT).catch((error: unknown) => this.#fail(String(error)));
  }

  /** Asserts that each service has all acknowledged writes, and passes its own check. */
  async expectWhole(): Promise<void> {
    const checked = once(this.#events, "checked");
    this.#clients.stdin.write("\n");
    const found = String((await checked)[0]);
    const whole = Object.fromEntries(SERVICES.map((service) => [service, { lost: [], check: "ok" }]));
    if (!isDeepStrictEqual(JSON.parse(found), whole)) await this.#fail(found);
  }

  async expectRecovery(): Promise<void> {
    await untilAlive(this.hosts, NAMES.length);
    await this.untilRedundant();
    await this.untilWritten();
    await this.expectWhole();
  }

  sql(statements: string): Promise<string> {
    return this.run(
      `muster instances exec mariadb -- mariadb --user=shop --password=${PASSWORD} --skip-column-names shop --execute "${statements}" </dev/null`,
    );
  }

  /** Adds random rows to the table `bulk` while the volume has one copy, which is faster, and then asks for a replica. */
  async fillDatabase(mib: number): Promise<void> {
    const setReplicas = async (replicas: number): Promise<void> => {
      await this.apply({ volumes: { mysql: { ...MANIFEST.volumes.mysql, replicas } } });
      await this.run("muster instances restart mariadb");
      await this.untilWritten(["mariadb"]);
    };
    await this.untilWritten(["mariadb"]);
    await setReplicas(1);
    // Sixteen such rows fill a page of 16 KiB.
    const insert = "INSERT INTO bulk (note) SELECT RANDOM_BYTES(900) FROM seq_1_to_65536;";
    await this.sql(
      `CREATE TABLE bulk (n INT AUTO_INCREMENT PRIMARY KEY, note BLOB); ${insert.repeat(mib / 64)}`,
    );
    await setReplicas(2);
  }

  /** Drops all packets between a host and these others until the result is disposed. */
  async cut(host: string, others: readonly string[]): Promise<AsyncDisposable> {
    const addresses = `{ ${others.map(addressOf).join(", ")} }`;
    await this.run(
      `nft -f - <<'END'
table ip cut {
  chain in { type filter hook prerouting priority -400; iifname host0 ip saddr ${addresses} drop; }
  chain out { type filter hook postrouting priority 400; oifname host0 ip daddr ${addresses} drop; }
}
END`,
      host,
    );
    const heal = async (): Promise<void> => {
      await this.run("nft delete table ip cut", host);
    };
    return { [Symbol.asyncDispose]: heal };
  }

  /** Stops all services, and checks the repository and both copies of each volume. */
  async stopAndExpectClean(): Promise<void> {
    // git fsck takes the objects of a concurrent push for missing ones.
    this.#clients.kill("SIGKILL");
    await once(this.#clients, "exit");
    await this.run("muster instances restart gitea");
    await this.run(
      `muster instances exec gitea -- git -C /data/data/gitea-repositories/dev/notes.git fsck --full </dev/null`,
    );
    const stopped = (section: object, fields: object) =>
      Object.fromEntries(
        Object.entries(section).map(([name, spec]) => [name, { ...(spec as object), ...fields }]),
      );
    await this.apply({
      instances: stopped(MANIFEST.instances, { state: "down" }),
      scaling_groups: stopped(MANIFEST.scaling_groups, { size: 0 }),
    });
    const units = () =>
      Promise.all(NAMES.map((host) => this.run("systemctl list-units --no-legend 'muster-volume-*'", host)));
    await expect.poll(async () => (await units()).join(""), PATIENT).toBe("");
    const script = `for file in $(find /var/lib/muster -path '*/muster-volumes/*/disk-*'); do e2fsck -fn $file >&2; basename $file; done`;
    const checked = (await Promise.all(NAMES.map((host) => this.run(script, host))))
      .join("")
      .trim()
      .split("\n");
    expect([...Map.groupBy(checked, (name) => name).values()].map(({ length }) => length)).toEqual([2, 2, 2]);
  }

  async #fail(message: string): Promise<never> {
    const script =
      "muster status || true; muster volumes || true; journalctl --no-pager -o short-precise -n 15 -u 'muster-volume-*'; journalctl --no-pager -o cat -u muster | grep -i volume | tail -n 15";
    const logs = await Promise.all(NAMES.map((host) => this.run(script, host).catch(String)));
    throw new Error([message, ...logs].join("\n\n"));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
  }
}
