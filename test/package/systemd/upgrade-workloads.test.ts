import { execFileSync } from "node:child_process";
import { mkdtemp, rm, truncate, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { makeRootArchive, CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { packReleased } from "./old-package.ts";
import { restartUnitsScript, uncompressedPackage } from "./package-setup.ts";

// Upgrades a 0.3.0 host with every kind of workload by stopping its agent and installing the current package.

const deb = uncompressedPackage();
const DATA = "/var/lib/muster";
const ENGINES = [
  { name: "plain", engine: "redis" },
  { name: "blank", engine: "redis", work_dir: "/srv/private data/a b" },
  { name: "custom", engine: "redis", command: ["redis-server", "redis.conf"] },
  { name: "app", engine: "tarantool", command: ["tarantool", "app.lua"] },
  // This script is outside the paths visible to a sandboxed database unit.
  { name: "hidden", engine: "tarantool", command: ["tarantool", `${DATA}/app.lua`] },
].map((one, index) => ({ work_dir: `${DATA}/${one.name}`, listen: `127.0.0.1:${7000 + index}`, ...one }));
const ARGUMENTS = [
  "--name=${INSTANCE_NAME}",
  "--data",
  "${DISK_0_PATH}",
  "$OSP_FLAGS",
  "$OSP_UNSET",
  "${OSP_TOKEN}",
];
const DIRECTORIES = ENGINES.map(({ work_dir }) => `'${work_dir}'`).join(" ");
const DATABASE_PIDS = `for directory in ${DIRECTORIES}; do grep -oP '^{"pid":\\K\\d+' "$directory/muster.pid"; done`;
const DATABASE_USERS = `for pid in $(${DATABASE_PIDS}); do ps -o user:12= $pid; done | xargs`;
/** The workloads that have units of their own. The others are in the agent's cgroup, and restart. */
const PIDS =
  "systemctl show --value --property=MainPID 'muster-instance-*' 'muster-database-plain*' | grep . | sort";
const CURL =
  "curl -sf --unix-socket /run/muster/muster.sock -H Content-Type:application/json http://muster/2";
const redis = (command: string): string =>
  `for port in 7000 7001 7002; do redis-cli -e -p $port --user shop --pass a-long-secret --no-auth-warning ${command}; done`;

describe.skipIf(deb === "" || (VM_SKIP_REASON ?? CONTAINER_SKIP_REASON) !== null)(
  "workloads after an upgrade from 0.3.0",
  () => {
    let hosts: SystemdHosts;
    let directory: string;
    let device = "";
    const run = (script: string): Promise<string> => hosts.run("h1", script);
    const eventually = (script: string) => expect.poll(() => run(script), { timeout: 90_000, interval: 500 });
    const NOT_ISOLATED = `{ muster status --all || true; } | grep "runs as the agent's user"`;

    beforeAll(async () => {
      directory = await mkdtemp("/var/tmp/muster-old-");
      const old = await packReleased(directory, "0.3.0");
      const { kernel, initrd, kernel_args } = await makeGuest(directory);
      await writeFile(join(directory, "volume"), "");
      await truncate(join(directory, "volume"), 16 * 2 ** 20);
      device = execFileSync("losetup", ["--find", "--show", join(directory, "volume")])
        .toString()
        .trim();
      const serve = "stat -c %u /etc/note >>/etc/starts; exec httpd -f -h /etc";
      const images = [
        { name: "program", command: ["sh", "-c", 'echo "$@" >>starts; exec sleep 1000', "sh", ...ARGUMENTS] },
        { name: "box", image: "/srv/root.tar.gz", command: ["sh", "-c", serve] },
        { name: "vm", kernel: "/srv/kernel", initrd: "/srv/initrd", kernel_args },
      ];
      hosts = await SystemdHosts.boot(1);
      for (const file of [old, deb, kernel, initrd, makeRootArchive(directory)])
        await hosts.put("h1", file, "/srv");
      const register = ENGINES.map(
        ({
          name,
          listen,
        }) => `muster nodes register ${name} --zone a --uri ${listen} --login-file login --repl-login-file repl
        muster replicasets create ${name}`,
      );
      await run(
        `chmod 666 /dev/net/tun; ${ADD_LOOP_DEVICES}
       vgcreate former ${device}
       ip link add br0 up type bridge; ip address add 192.0.2.1/24 dev br0
       ip link add br1 up type bridge
       # A kernel without VLAN filtering cannot tag a port either.
       unshare --net ip link add br0 type bridge vlan_filtering 1 || ln -s /bin/true /usr/local/sbin/bridge
       mkdir -p /etc/muster /etc/systemd/system/muster.service.d; touch /etc/muster/allow-containers
       echo '${JSON.stringify({ systems: images, engines: ENGINES })}' >/etc/muster/muster.json
       printf '[Service]\\nReadWritePaths=/srv\\n' >/etc/systemd/system/muster.service.d/local.conf
       dpkg --unpack /srv/${basename(old)}; systemd-sysusers
       ( umask 077; mkdir -p ${DIRECTORIES} /srv/granted; echo 'port 7002' >${DATA}/custom/redis.conf
         echo "os.execute('echo ran >>/srv/granted/log') require('console').listen('unix/:./admin.sock')" | tee ${DATA}/app.lua >${DATA}/app/app.lua )
       chown -R muster: ${DATA} '/srv/private data' /srv/granted
       dpkg --configure muster; muster up
       cd /root; umask 077; printf shop:a-long-secret >login; printf copier:a-long-secret >repl
       muster zones create a
       ${register.join("\n")}
       muster version apply
       muster networks create lan 192.0.2.0/24 --gateway 192.0.2.1; muster networks connect lan --bridge br0
       muster networks create tagged 198.51.100.0/24; muster networks connect tagged --bridge br1 --vlan 7
       muster instances create program --system program --memory 128M --disk 1G --param 'flags=-a  -b' --param token=t
       muster instances create box --system box --disk 1G --network lan
       muster instances create vm --system vm --disk 1G --network tagged`,
      );
    });
    afterAll(async () => {
      await hosts?.[Symbol.asyncDispose]();
      if (device !== "") execFileSync("losetup", ["--detach", device]);
      await rm(directory, { recursive: true });
    });

    async function upgradeWithoutRestartingWorkloads(): Promise<void> {
      await eventually(redis("set kept 1")).toBe("OK\nOK\nOK\n");
      const before = await run(PIDS);
      await run(
        `systemctl stop muster; sed -i 's/"systems":/"images":/' /etc/muster/muster.json
         apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(deb)}`,
      );
      await eventually("muster instances | grep -c ' running '").toBe("3\n");
      await eventually(redis("get kept")).toBe("1\n1\n1\n");
      expect(await run("curl -sf 192.0.2.2/starts")).toBe("33\n");
      await run("muster databases backup plain; muster databases backup custom");
      expect(await run(PIDS)).toBe(before);
    }

    async function restartInstancesWithFilesAndBridges(): Promise<void> {
      await run(restartUnitsScript("muster-instance-*"));
      await eventually("muster instances | grep -c ' running '").toBe("3\n");
      await eventually("curl -sf 192.0.2.2/starts").toBe("33\n33\n");
      await eventually(`find ${DATA} -name starts -exec cat {} +`).toMatch(
        /^(--name=program --data \/\S+ -a -b t\n)\1$/,
      );
      for (const warning of [/program .* shows OSP_TOKEN/, /vm .* br1 does not separate VLAN 7/])
        await eventually("muster status --all || true").toMatch(warning);
      expect(await run("ip -oneline link show | grep -c 'master br[01]'")).toBe("2\n");
    }

    async function maintainExistingVolumeGroup(): Promise<void> {
      await run(
        `muster jobs wait $(${CURL}'/nodes/h1/storage/modify?storage_type=lvm-pv&name=${device}&allocatable=0' -X PUT -d {})`,
      );
      expect(await run(`pvs --noheadings -o pv_attr ${device}`)).not.toContain("a");
    }

    async function exemptDatabaseThatNeedsMore(): Promise<void> {
      await eventually("muster replicasets | grep -c ' online '").toBe("4\n");
      await eventually("muster status --all || true").toMatch(/is down: crash-looping/);
      await run("rm /srv/granted/log");
      await run(
        `sed -i 's/"name":"hidden"/"isolated":false,&/' /etc/muster/muster.json; systemctl restart muster`,
      );
      await eventually("cat /srv/granted/log").toBe("ran\n");
      await eventually(DATABASE_USERS).toMatch(/^(?:\d{10} ){4}muster\n$/);
      await eventually(NOT_ISOLATED).toMatch(/^.*`isolated` is false.*\n$/);
      await eventually("muster replicasets | grep -c ' online '").toBe("5\n");
      await eventually(redis("get kept")).toBe("1\n1\n1\n");
      await run("for name in blank custom app hidden; do muster databases backup $name; done");
    }

    test("keep their processes, files, arguments and permissions, and custom commands run isolated or not at all", async () => {
      await upgradeWithoutRestartingWorkloads();
      await restartInstancesWithFilesAndBridges();
      await maintainExistingVolumeGroup();
      await exemptDatabaseThatNeedsMore();
    });
  },
);
