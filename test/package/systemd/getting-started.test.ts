import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { blocksIn, commandsOf, printed, readPage } from "#test/support/manual/doc-commands.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

import { REDIS_PIDS, SystemdHosts } from "./hosts.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";
import { uncompressedPackage } from "./package-setup.ts";
import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";

// Follows docs/START.md on four hosts: install, up, join and apply, a fourth host, a release, and a host failure.

const deb = uncompressedPackage();

/** Shell functions that write a number through the local proxy port and retry on failure, as an application would. */
const WRITE = `
  ask() { timeout 20 redis-cli -e -p 10000 --user shop --pass "$PASSWORD" --no-auth-warning "$@" 2>/dev/null; }
  write() {
    for _ in $(seq 600); do
      ask set "n$1" "$1" && return
      sleep 0.1
    done
    return 1
  }`;

/** Requests each host's load balancer over new and kept connections, and records the statuses. */
const LOAD = `while [ ! -e /srv/stop ]; do
  curl -s -m 20 -w '\\nstatus %{http_code}\\n' http://h{1,2,3}:8080/{health,health} || echo status failed
  sleep 0.05
done | grep ^status | sort -u`;
const NEWEST_HAPROXY = "pgrep --newest --exact haproxy";

/** A program that needs no database. Every path is healthy. */
const PLAIN_APP = `#!/usr/bin/python3
import http.server, os, sys, time
if sys.argv[1:] == ["work"]: time.sleep(1e6)
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(0.2)
        self.send_response(200)
        self.end_headers()
http.server.ThreadingHTTPServer(("", int(os.environ["PORT"])), Page).serve_forever()`;
const WEB_AND_WORKER = `images:
  web: { file: app }
scaling_groups:
  web: { image: web, size: 3, port: 8080, health: /health }
  worker: { image: web, size: 2, command: [/run/image/app, work] }`;

describe.skipIf(deb === "")("the getting started guide", () => {
  let hosts: SystemdHosts;
  let adminPassword = "";
  let password = "";
  beforeAll(async () => {
    hosts = await SystemdHosts.boot(4);
    await Promise.all(
      [...NAMES, "h4"].map(async (name) => {
        await hosts.put(name, deb, "/srv");
        await hosts.run(name, `apt-get install -y /srv/${basename(deb)}`);
      }),
    );
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  const onAll = (script: string) => Promise.all(NAMES.map((name) => hosts.run(name, script)));
  const apply = () => hosts.run("h2", `cd /srv; ${printed("START", "muster apply")}`);
  const visit = (address: string | null) =>
    hosts.run(
      "h1",
      `${printed("START", "curl", { "10.0.0.1:8080": address ?? "" })} -sS --retry 30 --retry-delay 1 --retry-all-errors`,
    );

  async function instancesOf(group: string): Promise<ScalingGroupDetail["instances"]> {
    const curl = `curl -sf --unix-socket /run/muster/muster.sock http://localhost/muster/v1/elastic-clusters/${group}`;
    return (JSON.parse(await hosts.run("h2", curl)) as ScalingGroupDetail).instances;
  }

  /** Waits until a group has no surplus instance, and each on a host of its own. It then stops moving instances. */
  async function untilSpread(group: string, size: number): Promise<void> {
    const counts = async () => {
      const instances = await instancesOf(group);
      return [instances.length, new Set(instances.map(({ host }) => host)).size];
    };
    await expect.poll(counts, { timeout: 180_000, interval: 500 }).toEqual([size, size]);
  }

  /** Applies a change under load, and waits until each load balancer has a new worker. No request may fail. */
  async function reloadUnderLoad(script: string): Promise<void> {
    const before = await onAll(NEWEST_HAPROXY);
    await hosts.run("h1", "rm -f /srv/stop");
    const statuses = hosts.run("h1", LOAD);
    try {
      await hosts.run("h2", `cd /srv; ${script}`);
      for (const [index, name] of NAMES.entries()) {
        const isReplaced = `! kill -0 ${before[index]?.trim()} 2>/dev/null`;
        await hosts.run(name, `timeout 60 sh -c 'until ${isReplaced}; do sleep 0.1; done'`);
      }
    } finally {
      await hosts.run("h1", "touch /srv/stop");
    }
    expect(await statuses).toBe("status 200\n");
  }

  async function changeBalancer(): Promise<void> {
    const properties = "{ vip: { protocol_port: 8080 }, pool: { lb_method: LEAST_CONNECTIONS } }";
    const policy = `policies: { balance: { type: senlin.policy.loadbalance, version: "1.3", properties: ${properties} } }`;
    await reloadUnderLoad(`sed -i 's/port: 8080/${policy}/' cluster.yaml; muster apply -f cluster.yaml`);
  }

  /** Root allows images, and installs HAProxy on one host, only while the agents run. */
  async function applyWebAndWorker(): Promise<void> {
    await hosts.run("h1", "muster cluster set --failed-after-ms 60000");
    await hosts.run("h4", "mv /usr/sbin/haproxy /srv; systemctl restart muster");
    await onAll("rm /etc/muster/allow-images");
    await untilAlive(hosts, 4);
    for (const [file, text] of Object.entries({ app: PLAIN_APP, "plain.yaml": WEB_AND_WORKER }))
      await hosts.run("h2", `cat >/srv/${file} <<'END'\n${text}\nEND`);
    const applying = "cd /srv; muster apply -f plain.yaml";
    await expect(hosts.run("h2", applying)).rejects.toThrow(/install haproxy on a host that allows images/);
    await hosts.run("h2", `touch /etc/muster/allow-images; ${applying}`);
    expect(await hosts.run("h1", "muster scaling-groups show worker")).toMatch(
      /(^worker-\d+ +running [^]*){2}/m,
    );
    await onAll("touch /etc/muster/allow-images");
    await hosts.run("h4", "mv /srv/haproxy /usr/sbin");
    for (const name of [...NAMES, "h4"]) await visit(`${name}:8080`);
    await hosts.run("h3", "systemctl restart muster");
    await untilAlive(hosts, 4);
    await reloadUnderLoad(`sed -i 's|/health|/ready|' plain.yaml; ${applying}`);
  }

  /** Restarts all agents into a crash loop, as a bad upgrade would. Each visit writes to the database. */
  async function writeWithoutAgents(): Promise<void> {
    const visits = `for _ in $(seq 60); do curl -sSf -m 5 http://h{1,2,3}:8080/; sleep 0.25; done`;
    const dropIn = "/run/systemd/system/muster.service.d";
    const all = [...NAMES, "h4"];
    const onEach = (script: string) => Promise.all(all.map((name) => hosts.run(name, script)));
    await onEach(
      `mkdir -p ${dropIn}; printf '[Service]\\nExecStart=\\nExecStart=/bin/false\\n' >${dropIn}/broken.conf; systemctl daemon-reload`,
    );
    await onEach("systemctl restart muster || true");
    await hosts.run("h1", `set -e; ${visits}`);
    await onEach(`rm ${dropIn}/broken.conf; systemctl daemon-reload; systemctl restart muster`);
    await untilAlive(hosts, 4);
  }

  /** Stops all agents for longer than a lease, then lets one host run alone. Only the exclusive group may stop. */
  async function serveWithoutAgentsAndQuorum(): Promise<void> {
    const all = [...NAMES, "h4"];
    const until = (condition: string) => `timeout 60 sh -c 'until ${condition}; do sleep 0.2; done'`;
    const servers = "pgrep --full --exact /usr/bin/python3./run/image/app";
    const workers = "pgrep --full --exact /usr/bin/python3./run/image/app.work";
    const onEach = (script: string) => Promise.all(all.map((name) => hosts.run(name, script)));
    const pids = () => onEach(`${servers} || true`);
    const requestsTo = (name: string) => `curl -sSf --fail-early -m 20 http://${name}:8080/{1,2,3,4,5,6}`;
    await untilSpread("web", 3);
    await untilSpread("worker", 2);
    // The workers have run without a lease so far, and their hosts have no fence unit.
    await onEach("systemctl stop 'muster-fence-*'");
    await hosts.run("h2", "muster scaling-groups update worker --exclusive");
    for (const name of all)
      await hosts.run(name, until(`! ${workers} || test -s /var/lib/muster/instances/leases`));
    expect((await onEach(`${workers} || true`)).join("")).not.toBe("");
    await onEach("systemctl stop muster");
    const before = await pids();
    await onEach(until(`! ${workers}`));
    expect(await pids()).toEqual(before);
    for (const name of all) await hosts.run(name, requestsTo(name));

    const [alone = "", ...others] = all.filter((_, index) => before[index] !== "");
    for (const name of others) await hosts.run(name, "systemctl stop 'muster-instance-*'");
    await hosts.run(alone, `${requestsTo(alone)}; systemctl start muster; ${requestsTo(alone)}`);
    await hosts.run(
      alone,
      `kill -9 $(${servers}); ${until(`${servers} | grep -vxF "$0"`)} "${before[all.indexOf(alone)]?.trim()}"`,
    );
    await visit(`${alone}:8080`);
    await hosts.reboot(alone);
    await visit(`${alone}:8080`);
    expect(await hosts.run(alone, `${workers} || true`)).toBe("");
  }

  async function formAndApply(): Promise<void> {
    const untouched = "systemctl show --value --property=InvocationID muster; cksum /etc/muster/muster.json";
    const before = await onAll(untouched);
    const output = await hosts.run("h1", printed("START", "muster up"));
    adminPassword = /^user admin, password (\S+)/m.exec(output)?.[1] ?? "";
    const joins = [...output.matchAll(/^sudo (muster join .*)$/gm)].map(([, join = ""]) => join);
    await Promise.all([hosts.run("h2", joins[0] ?? ""), hosts.run("h3", joins[1] ?? "")]);
    // Hosts that join at once hear of each other a moment later.
    await untilAlive(hosts, NAMES.length);
    for (const [file, language] of Object.entries({ "app.py": "python", "cluster.yaml": "yaml" }))
      await hosts.run("h2", `cat >/srv/${file} <<'END'\n${blocksIn(readPage("START"), language)[0]}\nEND`);

    expect(await apply()).toContain("applied 3 changes");
    const instances = await instancesOf("web");
    expect(new Set(instances.map(({ host }) => host))).toEqual(new Set(NAMES));
    for (const [index, name] of NAMES.entries())
      expect(await visit(`${name}:8080`)).toBe(`visit ${index + 1}\n`);
    expect(await onAll(untouched), "no agent restarted, and no file was edited").toEqual(before);
    expect(await apply()).toContain("nothing to change");
    expect(await hosts.run("h3", "muster export | muster apply -f - --prune")).toContain("nothing to change");

    [, password = ""] = /^password +(\S+)$/m.exec(await hosts.run("h1", "muster databases show shop")) ?? [];
    expect(password).toMatch(/.{20}/);
    const visible =
      "ps -eww -o args=; journalctl --no-pager; muster jobs show 1 --json; systemctl show 'muster-instance-*'";
    for (const text of await onAll(visible)) expect(text).not.toContain(password);
    for (const users of await onAll(`ps -o user= -C app.py,haproxy -p "$(${REDIS_PIDS} | xargs)"`))
      expect(users).toMatch(/^(?:(?!root\n|muster\n).+\n){2,}$/);
    await hosts.run(
      "h1",
      "timeout 120 sh -c 'until muster databases backups | grep -q shop; do sleep 0.5; done'",
    );
  }

  async function addHostAndRelease(): Promise<void> {
    await hosts.run("h1", "muster config set database.backup_keep_days=30");
    const [createToken, join] = commandsOf(printed("HOSTS", "(umask 077; muster token"), 2);
    const token = await hosts.run("h1", `${createToken}; cat token`);
    await hosts.run("h4", `echo '${token.trim()}' >token; ${join.replace(" --rack-id r4", "")}`);
    expect(await hosts.run("h4", "muster config get database.backup_keep_days")).toMatch(/ 30 +cluster/);
    await hosts.run("h2", "sed -i 's/size: 3/size: 4/' /srv/cluster.yaml");
    await apply();
    const added = (await instancesOf("web")).at(-1);
    expect(added?.host).toBe("h4");
    expect(await visit("h4:8080")).toBe("visit 4\n");

    await hosts.run("h2", "sed -i 's/visit %d/visitor %d/' /srv/app.py");
    expect(await apply()).toContain("image: web+1 -> web+2");
    const updated = await instancesOf("web");
    expect(new Set(updated.map(({ host }) => host)).size, "each host keeps its share").toBe(4);
    for (const { address } of updated) expect(await visit(address)).toMatch(/^visitor \d\n$/);
  }

  async function writeThroughReboot(): Promise<void> {
    const [, primary = ""] =
      /^primary +(h\d)$/m.exec(await hosts.run("h1", "muster databases show shop")) ?? [];
    const client = NAMES.find((name) => name !== primary) ?? "";
    const setting = `PASSWORD='${password}'; ${WRITE}`;
    await hosts.run(client, `${setting}; for n in $(seq 20); do write $n; done`);
    await Promise.all([
      hosts.reboot(primary),
      hosts.run(client, `${setting}; for n in $(seq 21 40); do write $n; sleep 0.2; done`),
    ]);
    await untilAlive(hosts, 4);
    const counted = await hosts.run(client, `${setting}; write last; ask dbsize`);
    expect(counted.trim().split("\n").at(-1)).toBe("42");
    const [, now = ""] =
      /^primary +(h\d)$/m.exec(await hosts.run(client, "muster databases show shop")) ?? [];
    expect(now, "another host took the writes").not.toBe(primary);
    const survivor = (await instancesOf("web")).find(({ host }) => host === client);
    expect(await visit(survivor?.address ?? null)).toBe("visitor 9\n");
  }

  async function wipeAndRejoinHost(): Promise<void> {
    const members = JSON.parse(await hosts.run("h1", "muster members --json")) as {
      name: string;
      uid: number;
    }[];
    const uid = members.find(({ name }) => name === "h3")?.uid;
    // Otherwise h4 might take over h3's replica before h3 returns.
    await hosts.run("h1", "muster drain h4 --keep-instances");
    await hosts.run("h1", "muster cluster set --failed-after-ms 1000");
    await hosts.run("h3", printed("RECOVERY", "systemctl stop muster"));
    await hosts.run("h1", "until muster members | grep '^h3 .*failed'; do sleep 0.2; done");
    const joining = printed("RECOVERY", "muster join", {
      "10.0.0.1": "10.88.0.1",
      "--uid 3": `--uid ${uid}`,
    });
    const output = await hosts.run("h3", `${joining} --admin-password-file - <<< '${adminPassword}'`);
    expect(output).toContain(`this host is in the cluster with uid ${uid}`);
    await untilAlive(hosts, 4);
    const hasAll = `[ "$(redis-cli -h 10.88.0.3 -p 20000 --user shop --pass ${password} --no-auth-warning dbsize)" = 42 ]`;
    await hosts.run(
      "h3",
      `for _ in $(seq 240); do ${hasAll} && ! muster status | grep -q 'is closed' && exit 0; sleep 0.5; done; muster status; exit 1`,
    );
  }

  async function deleteDatabase(): Promise<void> {
    await hosts.run(
      "h1",
      "muster apply -f - --prune <<< '{ databases: {}, scaling_groups: {}, images: {} }'",
    );
    const left = await hosts.run(
      "h1",
      "ls -A /var/lib/muster/databases; muster databases; muster databases backups",
    );
    expect(left).toContain("no databases;");
    expect(left).toMatch(/ redis 7\S* /);
  }

  test("gives a database and an application that survive a reboot and a host replacement", async () => {
    await formAndApply();
    await changeBalancer();
    await addHostAndRelease();
    await writeThroughReboot();
    await wipeAndRejoinHost();
    if (IS_EXTENDED) await writeWithoutAgents();
    await deleteDatabase();
    if (!IS_EXTENDED) return;
    await applyWebAndWorker();
    await serveWithoutAgentsAndQuorum();
  });
});
