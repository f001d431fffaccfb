import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { expect, test } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { packReleased } from "./old-package.ts";
import { restartUnitsScript, uncompressedPackage } from "./package-setup.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// Upgrades the package on three hosts while clients send requests through each host's HAProxy, and one commits to
// PostgreSQL in a single session. None may fail.

const deb = uncompressedPackage();
const SETTINGS = {
  images: [
    {
      name: "web",
      command: ["sh", "-c", "exec python3 -m http.server --directory /srv/www $PORT 2>/dev/null"],
    },
  ],
  balancer_listen: "0.0.0.0",
};
const POLICY = {
  name: "balance",
  spec: { type: "senlin.policy.loadbalance", version: "1.3", properties: { vip: { protocol_port: 8080 } } },
};
const senlin = (path: string, body: object): string =>
  `curl -sf --unix-socket /run/muster/muster.sock -H Content-Type:application/json http://muster/clustering/v1/${path} -d '${JSON.stringify(body)}'`;
/** Records the HTTP status of each request to a load balancer. */
const client = (host: string): string =>
  `systemd-run --quiet --unit client-${host} sh -c 'while :; do curl -s -m 20 -o /dev/null -w "%{http_code}\\n" ${host}:8080; sleep 0.02; done >>/srv/statuses'`;
const UNTIL_SERVED = `for host in ${NAMES.join(" ")}; do curl -sf --retry 60 --retry-all-errors --retry-delay 1 $host:8080; done`;
const UNTIL_MORE_REQUESTS =
  "n=$(wc -l </srv/statuses); while [ $(wc -l </srv/statuses) -lt $((n + 100)) ]; do sleep 0.1; done";
/** The session ends at its first failure. */
const COMMITS = `systemd-run --quiet --unit commits sh -c 'while sleep 0.05; do echo "INSERT INTO commits DEFAULT VALUES;"; done |
  psql --set ON_ERROR_STOP=1 "$(cat /srv/url)" >/srv/acknowledged'`;
const sql = (query: string): string => `psql "$(cat /srv/url)" -Atqc '${query}'`;
const POSTGRES_SERVER = "pgrep --oldest --exact postgres";

test.skipIf(deb === "")(
  "an upgrade from 0.6.0, and then of the current package, drops no request or session, and its units survive a restart",
  async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-old-"));
    const old = await packReleased(directory.path);
    await using hosts = await SystemdHosts.boot(NAMES.length);
    const install = (file: string): string =>
      `apt-get install -y --reinstall -o Dpkg::Options::=--force-confold /srv/${basename(file)}`;
    await Promise.all(
      NAMES.map(async (host) => {
        for (const file of [old, deb]) await hosts.put(host, file, "/srv");
        await hosts.run(
          host,
          `mkdir -p /etc/muster /srv/www; echo '${JSON.stringify(SETTINGS)}' >/etc/muster/muster.json; ${install(old)}`,
        );
      }),
    );
    await hosts.run("h1", "muster up");
    for (const host of NAMES.slice(1)) {
      const [token] = /muster1\.\S+/.exec(await hosts.run("h1", "muster token create")) ?? [];
      await hosts.run(host, `muster join ${token}`);
    }
    await untilAlive(hosts, NAMES.length);
    await hosts.run(
      "h1",
      `muster scaling-groups create farm --image web --size 2 --memory 128M
     ${senlin("policies", { policy: POLICY })}
     ${senlin("clusters/farm/actions", { policy_attach: { policy_id: POLICY.name } })}
     ${UNTIL_SERVED}
     touch /srv/statuses; ${NAMES.map(client).join("; ")}`,
    );
    await hosts.run(
      "h1",
      `muster databases create shop --engine postgres --memory 256M --disk 1G | grep -o -m 1 'postgresql://[^ ]*' >/srv/url
       ${sql("CREATE TABLE commits (n serial)")}; ${COMMITS}`,
    );
    const postgresServers = () => Promise.all(NAMES.map((host) => hosts.run(host, POSTGRES_SERVER)));
    const servers = await postgresServers();

    for (const host of [...NAMES, ...NAMES]) {
      const agentPid = () => hosts.run(host, "systemctl show --value --property=MainPID muster");
      const before = await agentPid();
      await hosts.run(host, install(deb));
      await untilAlive(hosts, NAMES.length);
      expect(await agentPid()).not.toBe(before);
      await hosts.run("h1", UNTIL_MORE_REQUESTS);
    }
    const tunneled = "ip route show table 9445 | grep -c muster-wg || true";
    for (const host of NAMES) await expect.poll(() => hosts.run(host, tunneled)).toBe("2\n");
    await hosts.run("h1", UNTIL_MORE_REQUESTS);
    expect(await hosts.run("h1", "sort /srv/statuses | uniq -c")).toMatch(/^ *\d+ 200\n$/);
    expect(await postgresServers()).toEqual(servers);
    const acknowledged = await hosts.run(
      "h1",
      "systemctl is-active --quiet commits; systemctl stop commits; wc -l </srv/acknowledged",
    );
    expect(Number(acknowledged)).toBeGreaterThan(0);

    // The guards are still those of the earlier version.
    await hosts.run("h1", "muster databases switchover shop");
    const stored = await hosts.run("h1", sql("SELECT count(*) FROM commits"));
    expect(Number(stored)).toBeGreaterThanOrEqual(Number(acknowledged));

    // These units were started by the earlier version.
    await Promise.all(
      NAMES.map((host) => hosts.run(host, restartUnitsScript("muster-instance-*", "muster-balancer-*"))),
    );
    await hosts.run("h1", UNTIL_SERVED);
  },
);
