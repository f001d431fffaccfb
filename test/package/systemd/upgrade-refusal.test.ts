import { mkdtempDisposable } from "node:fs/promises";
import { basename } from "node:path";

import { expect, test } from "vitest";

import { UPGRADE_STEP } from "#shared/lib/oldest-peer.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";

import { SystemdHosts } from "./hosts.ts";
import { packReleased } from "./old-package.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// A cluster of 0.5.0 cannot be upgraded host by host. Its load balancers, proxy and watchdog outlive its agents.

const deb = uncompressedPackage();
const MANIFEST = `images: { web: { command: [sh, -c, "exec python3 -m http.server $PORT 2>/dev/null"] } }
databases: { shop: { engine: redis, replicas: 3, port: 6400 } }
scaling_groups: { web: { image: web, size: 2, port: 8080, memory: 128M } }`;
const INSTALLED = "dpkg-query --show --showformat='${Version} ${db:Status-Status}' muster";
const WORKLOADS =
  "systemctl show --value --property=MainPID 'muster-instance-*' 'muster-database-*' | grep '^[1-9]' | sort";
const OWN_UNITS =
  "systemctl list-units --plain --no-legend 'muster-balancer-*' muster-{proxy,watchdog}.service | cut -d ' ' -f 1 | xargs";
const install = (file: string): string =>
  `apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(file)}`;

test.skipIf(deb === "")(
  "the package refuses a running cluster from before 0.6.0, and upgrades it once it is stopped",
  { timeout: 1_200_000 },
  async () => {
    await using directory = await mkdtempDisposable("/var/tmp/muster-old-");
    const tooOld = await packReleased(directory.path, "0.5.0");
    const previous = await packReleased(directory.path);
    await using hosts = await SystemdHosts.boot(NAMES.length);
    const onAll = (script: string) => Promise.all(NAMES.map((host) => hosts.run(host, script)));
    const eventually = (script: string, host = "h1") =>
      expect.poll(() => hosts.run(host, script), { timeout: 120_000, interval: 500 });
    for (const host of NAMES) for (const file of [tooOld, previous, deb]) await hosts.put(host, file, "/srv");
    await onAll(`${install(tooOld)}; touch /etc/muster/allow-images`);
    await hosts.run("h1", "muster up");
    for (const host of NAMES.slice(1)) {
      const [token] = /muster1\.\S+/.exec(await hosts.run("h1", "muster token create")) ?? [];
      await hosts.run(host, `muster join ${token}`);
    }
    await untilAlive(hosts, NAMES.length);
    await hosts.run("h1", `cd /srv; echo '${MANIFEST}' >shop.yaml; muster apply -f shop.yaml`);
    const [, password] = /^password +(\S+)$/m.exec(await hosts.run("h1", "muster databases show shop")) ?? [];
    const redis = `redis-cli -e -p 6400 --user shop --pass ${password} --no-auth-warning`;
    await eventually(`${redis} set kept 1`).toBe("OK\n");
    const workloads = await onAll(WORKLOADS);

    const expectRefusal = async (version: string, cause: string): Promise<void> => {
      const output = await hosts.run("h3", `if ${install(deb)} 2>&1; then exit 1; fi`);
      for (const text of [cause, UPGRADE_STEP, "systemctl stop muster"]) expect(output).toContain(text);
      expect(await hosts.run("h3", INSTALLED)).toBe(`${version} installed`);
      await untilAlive(hosts, NAMES.length);
    };
    await expectRefusal("0.5.0", "this host's agent is running muster 0.5.0");
    await hosts.run("h3", install(previous));
    await untilAlive(hosts, NAMES.length);
    await expectRefusal("0.6.0", "the cluster is at rules level 5");

    // The new agent would not start with the old name of a setting.
    for (const [file, text] of [
      ["/etc/muster/muster.json", '{ "database": { "patience_s": 30 } }'],
      [
        "/etc/systemd/system/muster.service.d/old.conf",
        "[Service]\nEnvironment=MUSTER_DATABASE_PATIENCE_S=30",
      ],
    ]) {
      const output = await hosts.run(
        "h3",
        `mkdir -p $(dirname ${file}); touch ${file}; cp ${file} /srv/kept; echo '${text}' >${file}; systemctl daemon-reload
         if ${install(deb)} 2>&1; then exit 1; fi
         cp /srv/kept ${file}; systemctl daemon-reload`,
      );
      expect(output).toContain(`a setting has its old name in ${file}.`);
      expect(await hosts.run("h3", INSTALLED)).toBe("0.6.0 installed");
    }

    // A host that is stopped alone gets the package, and then refuses the others.
    await hosts.run("h2", `systemctl stop muster; ${install(deb)}`);
    await eventually("muster status --all", "h2").toContain("are refused: h1 runs 0.5.0");
    expect(await hosts.run("h2", "journalctl --unit=muster --no-pager")).toContain(UPGRADE_STEP);

    await onAll("systemctl stop muster");
    await onAll(`${install(deb)}; systemctl start muster`);
    await untilAlive(hosts, NAMES.length);
    expect(await onAll(INSTALLED)).toEqual(NAMES.map(() => `${SOFTWARE_VERSION} installed`));
    await eventually("muster status").toMatch(new RegExp(`^rules level +${SUPPORTED_LEVEL}$`, "m"));
    for (const host of NAMES) {
      await eventually(OWN_UNITS, host).toBe(
        "muster-balancer-host.service muster-proxy.service muster-watchdog.service\n",
      );
      await eventually(
        `curl -sf -o /dev/null ${host}:8080; ${redis} set new 1; ${redis} get kept`,
        host,
      ).toBe("OK\n1\n");
    }
    expect(await hosts.run("h2", "muster status --all")).not.toContain("are refused");
    expect(await onAll(WORKLOADS)).toEqual(workloads);
  },
);
