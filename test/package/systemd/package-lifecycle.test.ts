import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, onTestFailed, test } from "vitest";

import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

import { REDIS_PIDS, SystemdHosts } from "./hosts.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Tests the Debian package from installation to removal on hosts with real systemd. Every test leaves h1 to h3
// as a working cluster. Only the removal test uses h4.

const deb = uncompressedPackage();

/** Shell script that waits until systemd has restarted the agent and it is ready. */
const WAIT_FOR_RESTART = `
  until [ "$(systemctl show --value --property=NRestarts muster)" -ge 1 ] && systemctl --quiet is-active muster; do sleep 0.2; done
  muster status`;

const SAVE_CERTIFICATE = "cp -p /var/lib/muster/api-*.pem /srv";
const RESTORE_CERTIFICATE =
  "cp -p --remove-destination /srv/api-*.pem /var/lib/muster; systemctl restart muster";

describe.skipIf(deb === "")("Debian package", () => {
  let hosts: SystemdHosts;
  let adminPassword = "";

  async function install(name: string): Promise<void> {
    const installing = printed("START", "apt-get install").replace(/muster_[\w.]+\.deb/, basename(deb));
    await hosts.put(name, deb, "/srv");
    await hosts.run(name, `cd /srv; ${installing}`);
  }

  /** Waits until the host serves a certificate from the cluster's authority. */
  async function untilCertified(name: string): Promise<void> {
    const check = `muster ca > /srv/ca.pem && curl -s --fail --cacert /srv/ca.pem https://10.88.0.${name.slice(1)}:9443/muster/v1/health/live`;
    await hosts.run(name, `timeout 120 sh -c 'until ${check}; do sleep 0.2; done'`);
  }

  beforeAll(async () => {
    hosts = await SystemdHosts.boot(4);
    await Promise.all(NAMES.map(install));
    const output = await hosts.run("h1", printed("START", "muster up"));
    adminPassword = /^user admin, password (\S+)/m.exec(output)?.[1] ?? "";
    const joins = [...output.matchAll(/^sudo (muster join .*)$/gm)].map(([, join = ""]) => join);
    expect(joins).toHaveLength(2);
    await Promise.all([hosts.run("h2", joins[0] ?? ""), hosts.run("h3", joins[1] ?? "")]);
    await untilAlive(hosts, 3);
    await Promise.all(NAMES.map(untilCertified));
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("forms a three-host cluster with the manual's commands", async () => {
    expect((await hosts.run("h3", printed("START", "muster members"))).match(/^h[1-3] /gm)).toHaveLength(3);
  });

  test("takes a stored backup directory once root allows it, and keeps it through a rolling restart", async () => {
    const set = "muster config set database.backup_path=/srv/share --host h3";
    const dropIn = "/run/systemd/system/muster.service.d";
    await hosts.run("h3", "install -d -o muster /srv/share");
    await expect(hosts.run("h1", set)).rejects.toThrow("ReadWritePaths=/srv/share");
    await hosts.run(
      "h3",
      `printf '[Service]\\nReadWritePaths=-/srv/share\\n' | install -D -m 644 /dev/stdin ${dropIn}/share.conf
       systemctl daemon-reload; ${mentioned("systemctl restart muster")}`,
    );
    await untilAlive(hosts, 3);
    await hosts.run("h3", `${set}; muster restart --rolling`);
    expect(await hosts.run("h3", "muster config get database.backup_path")).toMatch(/\/srv\/share +host/);
    await hosts.run("h3", `muster config rollback; rm -r ${dropIn}; systemctl daemon-reload`);
  });

  test("is ready when systemctl returns, and restarts after a kill or hang", async () => {
    const output = await hosts.run("h1", `${printed("HOST-FILE", "muster agent --help")}\nmuster status`);
    expect(output).toMatch(/--data-dir[^]*the settings are valid/);
    const log = await hosts.run("h1", `journalctl --sync; ${mentioned("journalctl -u muster")}`);
    expect(log).toContain('"agent has stopped"');
    const [dropIn, quick] = ["/run/systemd/system/muster.service.d", "[Service]\\nWatchdogSec=6\\n"];
    await Promise.all([
      hosts.run("h2", `systemctl kill --kill-who=main --signal=KILL muster; ${WAIT_FOR_RESTART}`),
      hosts.run(
        "h3",
        `mkdir ${dropIn}; printf '${quick}' > ${dropIn}/quick.conf; systemctl daemon-reload; systemctl restart muster
         systemctl kill --kill-who=main --signal=STOP muster; ${WAIT_FOR_RESTART}
         rm -r ${dropIn}; systemctl daemon-reload`,
      ),
    ]);
    await hosts.run("h3", "systemctl restart muster"); // Restores the normal watchdog timeout.
    await untilAlive(hosts, 3);
  });

  test("writes its compile cache while running, and starts with a truncated cache", async () => {
    const findCached = (size: string) => `find /var/cache/muster -type f -user muster -size ${size}`;
    const waitForCache = `timeout 60 sh -c 'until ${findCached("+500k")} | grep -q .; do sleep 0.1; done'`;
    await hosts.run(
      "h2",
      `${waitForCache}; ${mentioned("systemctl stop muster")}
       if systemctl --quiet is-active muster; then exit 1; fi
       ${findCached("+0")} -exec truncate --size 100 {} +
       systemctl start muster; ${waitForCache}`,
    );
    await untilAlive(hosts, 3);
  });

  test("keeps the cluster intact through a reboot of each host", async () => {
    for (const name of NAMES) {
      await hosts.reboot(name);
      await untilAlive(hosts, 3);
    }
  });

  test("refuses to run as a trial agent", async () => {
    const settings = { trial: "on", api_listen: ["https://127.0.0.1:9443"], mesh_listen: ["127.0.0.1:9444"] };
    const output = await hosts.run(
      "h3",
      `cp /etc/muster/muster.json /srv/valid.json
       echo '${JSON.stringify(settings)}' > /etc/muster/muster.json
       systemctl restart muster || true
       systemctl show muster --property=ActiveState; journalctl --sync; journalctl -u muster -p err
       cp /srv/valid.json /etc/muster/muster.json; systemctl start muster`,
    );
    expect(output).toMatch(/ActiveState=failed[^]*always isolates programs/);
    await untilAlive(hosts, 3);
  });

  test("reports invalid settings and does not restart", async () => {
    const output = await hosts.run(
      "h2",
      `cp /etc/muster/muster.json /srv/valid.json
       echo '{"log": {"level": "loud"}}' > /etc/muster/muster.json
       systemctl restart muster || true
       systemctl show muster --property=ActiveState,ExecMainStatus,NRestarts
       ${mentioned("muster config check")} 2>&1 || true`,
    );
    for (const part of ["ActiveState=failed", "ExecMainStatus=78", "NRestarts=0", "log.level"])
      expect(output).toContain(part);
    const log = await hosts.run("h2", `journalctl --sync; ${mentioned("journalctl -u muster -p warning")}`);
    expect(log).toContain("log.level");
    await hosts.run("h2", "cp /srv/valid.json /etc/muster/muster.json; systemctl start muster");
    await untilAlive(hosts, 3);
  });

  async function applyPrintedOverrides(): Promise<void> {
    const settings = {
      api_listen: ["https://0.0.0.0:443", "unix:/run/muster/muster.sock"],
      bigstore_path: "/srv/flash",
      ganeti: { users: "/run/credentials/muster.service/users" },
      engines: [{ engine: "redis", name: "cache", work_dir: "/srv/cache", listen: "127.0.0.1:6379" }],
    };
    const output = await hosts.run(
      "h4",
      `systemctl stop muster; mkdir -m 0700 /etc/secrets; cd /etc/secrets
       mv /var/lib/muster/api-*.pem .; echo 'jack {cleartext}choose-a-long-one write' > users
       chown root:root *; chmod 0600 *
       ln -s /run/credentials/muster.service/api-{certificate,key}.pem /var/lib/muster
       echo '${JSON.stringify(settings)}' > /etc/muster/muster.json
       if muster config check > /srv/lines 2> /srv/advice; then exit 1; fi
       cat /srv/lines /srv/advice`,
    );
    for (const line of [
      "ReadWritePaths=/srv/flash",
      "ReadWritePaths=/srv/cache",
      "AmbientCapabilities=CAP_NET_BIND_SERVICE",
      "LoadCredential=users:",
      "LoadCredential=api-key.pem:",
    ])
      expect(output).toContain(line);
    await hosts.run(
      "h4",
      `mkdir -p /etc/systemd/system/muster.service.d
       sed -E 's#=([^:]+):/PATH/OF/THE/FILE#=\\1:/etc/secrets/\\1#' /srv/lines > /etc/systemd/system/muster.service.d/local.conf
       $(grep -o 'install -d [^\`]*' /srv/advice)
       systemctl daemon-reload; muster config check
       systemctl reset-failed muster; systemctl start muster
       curl -sk --fail -u jack:choose-a-long-one https://127.0.0.1/2/info
       until ${REDIS_PIDS}; do sleep 0.1; done > /srv/before
       systemctl restart muster
       ${REDIS_PIDS} | diff /srv/before -`,
    );
    await untilAlive(hosts, 4);
  }

  async function removeReinstallAndPurge(): Promise<void> {
    await hosts.run(
      "h4",
      `${mentioned("apt-get remove muster")} <<< y; test -d /var/lib/muster/store
       if pgrep --list-full --uid muster; then exit 1; fi
       apt-get install -y /srv/${basename(deb)}`,
    );
    await untilAlive(hosts, 4);
    await hosts.run("h4", `${mentioned("muster leave")}; ${mentioned("apt-get purge muster")} <<< y`);
    const left = await hosts.run(
      "h4",
      "find / /run -xdev -iname '*muster*' -not -path '/srv/*'; getent passwd muster || true",
    );
    expect(left).toBe("/etc/systemd/system/muster.service.d\n");
    await untilAlive(hosts, 3);
  }

  test("prints working unit overrides, keeps its data on removal and leaves only those on purge", async () => {
    await install("h4");
    await hosts.run(
      "h4",
      `muster join 10.88.0.1 --admin admin --admin-password-file - <<< '${adminPassword}'`,
    );
    // Later tests expect three members.
    onTestFailed(async () => {
      await hosts.run("h4", "muster leave || true");
    });
    await untilCertified("h4");
    // The overrides add a running database, which the removal must stop, and a drop-in, which is the operator's.
    await applyPrintedOverrides();
    await removeReinstallAndPurge();
  });

  test("serves a new certificate after a reload", async () => {
    await hosts.run("h3", SAVE_CERTIFICATE);
    await hosts.run(
      "h3",
      `cd /var/lib/muster; before=$(systemctl show --value --property=MainPID muster)
       openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=h3 -keyout api-key.pem -out api-certificate.pem
       ${mentioned("systemctl reload muster")}
       curl -s --fail --retry 60 --retry-all-errors --retry-delay 1 --cacert api-certificate.pem https://h3:9443/muster/v1/health/live
       [ $(systemctl show --value --property=MainPID muster) = $before ]`,
    );
    await hosts.run("h3", RESTORE_CERTIFICATE);
    await untilAlive(hosts, 3);
  });

  test("loads a root-only certificate as described in the manual", async () => {
    await hosts.run("h1", SAVE_CERTIFICATE);
    const output = await hosts.run(
      "h1",
      `mkdir -m 0700 /etc/secrets; cp /var/lib/muster/api-*.pem /etc/secrets
       ${printed("HOST-FILE", "mkdir -p /etc/systemd")}
       muster config check; readlink /var/lib/muster/api-key.pem
       muster ca > /srv/ca.pem; curl -s --fail --cacert /srv/ca.pem https://10.88.0.1:9443/muster/v1/health/live`,
    );
    expect(output).toContain("/run/credentials/muster.service/api-key.pem");
    await untilAlive(hosts, 3);
    await hosts.run("h1", "rm -r /etc/systemd/system/muster.service.d; systemctl daemon-reload");
    await hosts.run("h1", RESTORE_CERTIFICATE);
    await untilAlive(hosts, 3);
  });

  test("a purge keeps the operator's files in /etc/muster, and a new installation can read them", async () => {
    await using single = await SystemdHosts.boot(1);
    await single.put("h1", deb, "/srv");
    const installing = `apt-get install -y /srv/${basename(deb)} >&2`;
    const left = await single.run(
      "h1",
      String.raw`ip link add br0 type bridge; dpkg-deb --control /srv/${basename(deb)} /srv/control
       /srv/control/preinst install 0.3.0; test -s /etc/muster/allow-bridges -a -s /etc/muster/allow-unfiltered-vlans
       ${installing}
       cd /srv; echo key >backup.key; echo login >s3.key; install -o muster -m 400 backup.key s3.key /etc/muster
       cd /etc/muster; mkdir ca; touch ca/root.pem allow-images; echo guests >allow-lvm-maintenance
       apt-get purge -y muster >&2
       find . -type f | sort | xargs; find . -nouser -o -nogroup`,
    );
    expect(left).toBe("./allow-images ./allow-lvm-maintenance ./backup.key ./ca/root.pem ./s3.key\n");
    expect(await single.run("h1", `${installing}; runuser -u muster cat /etc/muster/backup.key`)).toBe(
      "key\n",
    );
  });

  test("of a host's users, only members of the group muster can bootstrap it beside root", async () => {
    await using single = await SystemdHosts.boot(1);
    await single.put("h1", deb, "/srv");
    await single.run(
      "h1",
      `apt-get install -y /srv/${basename(deb)}; useradd eve
       echo '{"bootstrap": {"allow_from": ["10.88.0.0/24"]}}' >/etc/muster/muster.json; systemctl restart muster`,
    );
    const body = { cluster: { name: "mine" }, credentials: { username: "eve", password: "long enough" } };
    const post = (user: string, address: string, path: string) =>
      single.run(
        "h1",
        `runuser -u ${user} -- curl -sk -w '%{http_code}' https://${address}:9443/v1/bootstrap/${path} -d '${JSON.stringify(body)}'`,
      );
    for (const address of ["127.0.0.1", "[::1]", "10.88.0.1"]) {
      expect(await post("eve", address, "create_cluster")).toMatch(/usermod -aG muster.*403$/);
      for (const user of ["root", "muster"])
        expect(await post(user, address, "validate/create_cluster")).toMatch(/200$/);
    }
    await single.run("h1", "usermod -aG muster eve");
    expect(await post("eve", "127.0.0.1", "create_cluster")).toBe("200");
  });

  test("purges a data directory that is a mount point and preserves submounts", async () => {
    await using single = await SystemdHosts.boot(1);
    await single.put("h1", deb, "/srv");
    await single.run(
      "h1",
      `mkdir -p /var/lib/muster /srv/purged/disk/backups /srv/purged/share/empty; touch /srv/purged/share/backup
       mount --bind /srv/purged/disk /var/lib/muster
       apt-get install -y /srv/${basename(deb)}; test -d /var/lib/muster/store
       mount --bind /srv/purged/share /var/lib/muster/backups
       apt-get purge -y muster`,
    );
    const left = await single.run("h1", "cd /var/lib/muster; find . | sort | xargs");
    expect(left.trim()).toBe(". ./backups ./backups/backup ./backups/empty");
  });
});
