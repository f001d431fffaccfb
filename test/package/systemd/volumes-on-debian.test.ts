import { globSync } from "node:fs";
import { dirname } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { tlsKeyFiles } from "#agent/instances/drivers/qemu/tls-keys.ts";
import { daemonArguments } from "#agent/instances/volumes/daemon-arguments.ts";
import { fixedPath, volumeCopyArguments, volumeToolArguments } from "#agent/privileged/systemd-units.ts";
import { COPY_SCRIPT, copyCommand, fileSystemCommand } from "#agent/privileged/volumes/commands.ts";

import { DebianVm, debianVmSkipReason } from "./debian-vm.ts";

// Both copies of a volume run in the root helper's units, in a VM with Debian's own kernel. The other tests' hosts have
// no memory of their own to run out of, and may lack the capability to grow a mounted file system. The VM has no agent,
// which is too slow under emulation.

const SCRIPTS = "/opt/volumes";
const SESSION = { size: 256, epoch: 1, host: "127.0.0.1", port: 15_000, key: "ab".repeat(32) };
/** Far less than is written, so that the kernel must reclaim the volume's dirty pages. */
const LEFT_MIB = 80;

const systemdRun = (args: readonly string[]): string =>
  ["systemd-run", ...args].map((word) => `'${word.replace(dirname(COPY_SCRIPT), SCRIPTS)}'`).join(" ");

describe.skipIf(debianVmSkipReason() !== null)(
  "a volume on Debian's own kernel",
  { timeout: 1_800_000 },
  () => {
    let vm: DebianVm;
    const write = (path: string, text: string) => vm.run(`cat >${path}`, Buffer.from(text));

    async function startCopy(role: "replica" | "replicated"): Promise<void> {
      const stage = `/srv/${role}`;
      for (const [name, text] of Object.entries(tlsKeyFiles(SESSION.key)))
        await write(`${stage}/0/${name}`, text);
      const request = {
        do: "container-volume",
        to: "start",
        role,
        name: role,
        control: fixedPath(0),
        file: `${fixedPath(1)}/disk`,
      } as const;
      const command = copyCommand(
        { ...request, ...(role === "replica" && { listen: SESSION }) },
        { uid: null, gid: 0 },
      );
      const start = systemdRun(volumeCopyArguments(`${role}.service`, command, stage));
      await vm.run(`${start} || { journalctl --unit=${role}; false; }`);
    }

    beforeAll(async () => {
      vm = await DebianVm.boot("bookworm");
      await vm.run(`systemctl stop docker.socket docker containerd; modprobe -a loop fuse; mkdir ${SCRIPTS}
        install --directory --mode=770 /srv/{replica,replicated}/{0,1}
        cd /srv/replica/1; truncate --size=${SESSION.size}M disk; chmod 660 disk
        mke2fs -q -t ext4 -b 4096 disk; cp --archive disk /srv/replicated/1`);
      for (const script of globSync(`${dirname(COPY_SCRIPT)}/*.{sh,pl}`)) await vm.put(script, SCRIPTS);
      const lines = daemonArguments(
        { mode: "mirrored", ...SESSION },
        { generation: "g", isDirect: true, isExported: true },
      );
      await write("/srv/replicated/0/arguments", `${lines.join("\n")}\n`);
      await startCopy("replica");
      await startCopy("replicated");
      // Like a container, the user has a mount namespace of its own.
      await vm.run(`systemd-run --unit=user --service-type=notify -p NotifyAccess=all -p PrivateMounts=yes bash -ec \\
          '. ${SCRIPTS}/volume-device.sh; mountVolume replicated /mnt/volume; cd /mnt/volume; systemd-notify --ready; exec sleep infinity'
        ln -s /proc/$(systemctl show --value -p MainPID user)/cwd /mnt/data`);
    }, 3_600_000);
    afterAll(() => vm?.[Symbol.asyncDispose]());

    test("its daemons never wait for dirty pages, and get the CPU before its users", async () => {
      // PF_MEMALLOC_NOIO and PF_LOCAL_THROTTLE, which PR_SET_IO_FLUSHER sets.
      const flusher = 0x08_00_00 | 0x10_00_00;
      const flags = await vm.run(
        "for pid in $(pgrep '^(nbd(fuse|kit)|qemu-)'); do cut -d ' ' -f 9 /proc/$pid/stat; done",
      );
      expect(flags.split("\n").map((one) => Number(one) & flusher)).toEqual([
        flusher,
        flusher,
        flusher,
        flusher,
      ]);
      const weight = await vm.run(
        "cat /sys/fs/cgroup$(systemctl show --value -p ControlGroup replicated)/cpu.weight",
      );
      expect(Number(weight)).toBeGreaterThan(100);
    });

    test("it grows while it is mounted", async () => {
      await vm.run(
        "truncate --size=1G /srv/*/1/disk; echo >/srv/replicated/0/signals; touch /mnt/data/first; sync",
      );
      const grow = fileSystemCommand({ do: "container-volume", to: "grow", name: "replicated", size: 1024 });
      expect(await vm.run(systemdRun(volumeToolArguments(grow)))).toBe("");
      expect(Number(await vm.run("stat --file-system --format=%b /mnt/data/"))).toBeGreaterThan(900 * 256);
    });

    test("four heavy writers complete while the host has almost no memory", async () => {
      const reclaimedMib = async (): Promise<number> =>
        Number(
          await vm.run("awk '/^pgsteal_(kswapd|direct)/ { sum += $2 } END { print sum / 256 }' /proc/vmstat"),
        );
      // Without swap, the kernel cannot reclaim a tmpfs.
      await vm.run(`head -c 1M /dev/urandom >/srv/part; mkdir /mnt/full; mount -t tmpfs -o size=100% full /mnt/full
        fallocate --length $(awk '/^MemAvailable/ { print int($2 / 1024) - ${LEFT_MIB} }' /proc/meminfo)M /mnt/full/file`);
      const before = await reclaimedMib();
      const content = "cat $(yes /srv/part | head -n 100)";
      await vm.run(`for n in 1 2 3 4; do ${content} >/mnt/data/file$n & done; wait; sync`);
      expect((await reclaimedMib()) - before).toBeGreaterThan(200);
      await vm.run(
        "umount /mnt/full; systemctl stop user; systemctl is-active replicated; systemctl stop replicated replica",
      );
      expect(await vm.run("dmesg")).not.toMatch(/blocked for more than|Out of memory|I\/O error/);
      await vm.run(`cd /srv; cmp replica{,ted}/1/disk; e2fsck -fn replica/1/disk
        mount -o ro replica/1/disk /mnt/volume; for n in 1 2 3 4; do ${content} | cmp - /mnt/volume/file$n; done`);
    });
  },
);
