import { basename } from "node:path";

import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";
import { blocksIn, printed, readPage } from "#test/support/manual/doc-commands.ts";

import type { SystemdHosts } from "./hosts.ts";
import { CLIENT_FILE, SLOW_REQUEST_S, type CheckedDatabase } from "./maintenance-load.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

export const DATABASES = ["shop", "ledger"] as const;
const GROUPS = ["web", "slow"] as const;

const SLOW_APP = `#!/usr/bin/python3
import http.server, os, time
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
    def do_POST(self):
        time.sleep(${SLOW_REQUEST_S})
        self.do_GET()
http.server.ThreadingHTTPServer(("", int(os.environ["PORT"])), Page).serve_forever()`;
const ADDITIONS = `databases:
  ledger: { memory: 256M, durability: safe }
images:
  slow: { file: slow.py }
scaling_groups:
  slow: { image: slow, size: 3, port: 8081, health: /health }`;

export const until = (condition: string): string =>
  `until ${condition}; do [ $SECONDS -lt 180 ] || { muster status; exit 1; }; sleep 0.5; done`;

export const othersThan = (host: string) => NAMES.filter((name) => name !== host);

export const report = (line: string): void => void process.stdout.write(`${line}\n`);

/**
 * Three hosts with the application and the `fast` database of docs/START.md, a `safe` database, and an application with
 * slow requests.
 */
export class MaintenanceCluster {
  readonly hosts: SystemdHosts;
  readonly databases: CheckedDatabase[] = [];
  #memberCount: number = NAMES.length;

  constructor(hosts: SystemdHosts) {
    this.hosts = hosts;
  }

  async install(deb: string): Promise<void> {
    const { hosts } = this;
    await Promise.all(
      NAMES.map(async (host) => {
        for (const file of [deb, CLIENT_FILE]) await hosts.put(host, file, "/srv");
        await hosts.run(host, `mkdir -p /etc/muster; apt-get install -y /srv/${basename(deb)}`);
      }),
    );
    const output = await hosts.run("h1", printed("START", "muster up"));
    const joins = [...output.matchAll(/^sudo (muster join .*)$/gm)].map(([, join = ""]) => join);
    await Promise.all(joins.map((join, index) => hosts.run(`h${index + 2}`, join)));
    await untilAlive(hosts, NAMES.length);
    const files = {
      "app.py": blocksIn(readPage("START"), "python")[0],
      "cluster.yaml": blocksIn(readPage("START"), "yaml")[0],
      "slow.py": SLOW_APP,
      "additions.yaml": ADDITIONS,
    };
    for (const [file, text] of Object.entries(files))
      await hosts.run("h1", `cat >/srv/${file} <<'END'\n${text}\nEND`);
    await hosts.run("h1", "cd /srv; muster apply -f cluster.yaml; muster apply -f additions.yaml");
    for (const [index, name] of DATABASES.entries()) {
      const [, password = ""] = /^password +(\S+)$/m.exec(await this.#show(name)) ?? [];
      const replicas = NAMES.map((host) => `${host}:${20_000 + index}`);
      const directUser = name === "ledger" ? `${name}:safe` : name;
      this.databases.push({ name, password, port: 10_000 + index, replicas, directUser });
    }
  }

  /** Joins a further host that runs no instances, so that its clients can keep working while all others reboot. */
  async addClientHost(host: string, deb: string): Promise<void> {
    const { hosts } = this;
    for (const file of [deb, CLIENT_FILE]) await hosts.put(host, file, "/srv");
    const token = (await hosts.run("h1", "muster token create")).trim();
    await hosts.run(
      host,
      `apt-get install -y /srv/${basename(deb)}
       echo '${token}' | muster join --allow-images --token-file -
       muster drain ${host}`,
    );
    this.#memberCount += 1;
  }

  async primaries(): Promise<Readonly<Record<string, string | undefined>>> {
    const entryOf = async (name: string) =>
      [name, /^primary +(h\d)$/m.exec(await this.#show(name))?.[1]] as const;
    return Object.fromEntries(await Promise.all(DATABASES.map(entryOf)));
  }

  /** Returns the name and host of every instance. */
  async placement(): Promise<readonly string[]> {
    const api = "curl -sf --unix-socket /run/muster/muster.sock http://localhost/muster/v1/elastic-clusters";
    const groups = await Promise.all(GROUPS.map((group) => this.hosts.run("h1", `${api}/${group}`)));
    return groups
      .flatMap((text) => (JSON.parse(text) as ScalingGroupDetail).instances)
      .map(({ name, host }) => `${name} on ${host}`);
  }

  /** Waits until every instance runs, every replica follows its primary, and every host serves the ports. */
  async untilRecovered(): Promise<void> {
    const { hosts } = this;
    await untilAlive(hosts, this.#memberCount);
    for (const group of GROUPS) {
      const running = `muster scaling-groups show ${group} | grep -c '^${group}-[0-9]* *running'`;
      await hosts.run("h1", until(`[ "$(${running})" = 3 ]`));
    }
    for (const { name, port, password } of this.databases) {
      const info = `redis-cli -p ${port} --user ${name} --pass ${password} --no-auth-warning info replication`;
      for (const host of NAMES) await hosts.run(host, until(`[ "$(${info} | grep -c state=online)" = 2 ]`));
    }
    for (const host of NAMES) await hosts.run(host, until(`curl -sf ${host}:8080 && curl -sf ${host}:8081`));
  }

  async moveRoles(leader: string, primaries: Readonly<Record<string, string>>): Promise<void> {
    const current = await this.primaries();
    for (const [database, host] of Object.entries(primaries))
      if (current[database] !== host)
        await this.hosts.run("h1", until(`muster databases switchover ${database} --to ${host}`));
    await this.hosts.run("h1", until(`muster leader --to ${leader}`));
    await this.untilRecovered();
  }

  async printJournals(): Promise<void> {
    const script = "journalctl --no-pager --output=short-precise --unit=muster --lines=200";
    for (const host of NAMES) report(await this.hosts.run(host, script).catch(String));
  }

  #show(database: string): Promise<string> {
    return this.hosts.run("h1", `muster databases show ${database}`);
  }
}
