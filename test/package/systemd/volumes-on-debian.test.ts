import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import type { VolumeSummary } from "#shared/contract/volumes.ts";
import { makeRootArchive } from "#test/support/instances/container-image.ts";

import { DebianVm, debianVmSkipReason, GATEWAY_ADDRESS } from "./debian-vm.ts";
import { ROOT, uncompressedPackage } from "./package-setup.ts";

// A volume's owner is a VM with Debian's own kernel, and its replica is on the VM's gateway. The other tests' hosts have
// no memory of their own to run out of, and may lack the capability to grow a mounted file system.

const deb = uncompressedPackage();
const EMULATED = { timeout: 900_000, interval: 5000 };
const MANIFEST = `
images:
  box: { kind: container, file: root.tar.gz, command: [sleep, "86400"] }
volumes:
  data: { size: 1G }
instances:
  writer: { image: box, memory: 1G, volumes: { /data: data } }`;
/** Less than the writer's limit, and than what it writes, so that the kernel must reclaim its dirty pages. */
const LEFT_MIB = 200;

describe.skipIf(deb === "" || debianVmSkipReason() !== null)(
  "a volume on Debian's own kernel",
  { timeout: 1_800_000 },
  () => {
    const stack = new AsyncDisposableStack();
    let vm: DebianVm;
    const inside = (script: string) =>
      vm.run(`muster instances exec writer -- sh -ec '${script}' </dev/null`);
    const writerPid = () => vm.run("pgrep --full '^sleep 86400'");
    const daemons = "pgrep '^(nbdfuse|nbdkit|qemu-storage)'";
    const untilRedundant = () =>
      expect
        .poll(async () => JSON.parse(await vm.run("muster volumes --json")) as VolumeSummary[], EMULATED)
        .toMatchObject([{ host: "vm", state: "two_copies" }]);

    beforeAll(async () => {
      const { path } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-gateway-")));
      vm = stack.use(await DebianVm.boot("bookworm"));
      for (const file of [deb, makeRootArchive(path)]) await vm.put(file, "/srv");
      await vm.run(`systemctl stop docker.socket docker containerd
        cd /srv; mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}
        mkdir /etc/systemd/system/muster.service.d # An emulated agent may need more than a minute to start.
        printf '[Service]\\nTimeoutStartSec=600\\n' >/etc/systemd/system/muster.service.d/emulated.conf
        dpkg --install ${basename(deb)}; muster up --hosts 1; echo '${MANIFEST}' >volume.yaml`);
      await vi.waitFor(() => vm.run("test -e /var/lib/muster/container-runtime"), EMULATED);
      await vm.run("muster apply -f /srv/volume.yaml");
      // The agent needs the /proc of its PID namespace, and refuses the tests' variables.
      const muster = `unshare --mount-proc env -i PATH="$PATH" ${process.execPath} ${join(ROOT, "agent/muster.js")}`;
      const socket = `unix:${path}/api.sock`;
      const [token] = /muster1\.\S+/.exec(await vm.run("muster token create")) ?? [];
      await vm.runOnGateway(`${muster} agent --data-dir ${path}/data --name gateway \\
        --api-listen https://${GATEWAY_ADDRESS}:9443 --api-listen ${socket} &>${path}/log &`);
      await vi.waitFor(() => vm.runOnGateway(`${muster} join ${token} --url ${socket}`), EMULATED);
      await untilRedundant();
    }, 3_600_000);
    afterAll(() => stack.disposeAsync());

    test("its daemons never wait for dirty pages, and get the CPU before its users", async () => {
      // PF_MEMALLOC_NOIO and PF_LOCAL_THROTTLE, which PR_SET_IO_FLUSHER sets.
      const flusher = 0x08_00_00 | 0x10_00_00;
      const flags = await vm.run(`for pid in $(${daemons}); do cut -d ' ' -f 9 /proc/$pid/stat; done`);
      expect(flags.split("\n").map((one) => Number(one) & flusher)).toEqual([flusher, flusher, flusher]);
      const weight = await vm.run("cat $(find /sys/fs/cgroup -path '*/muster-volume-*' -name cpu.weight)");
      expect(Number(weight)).toBeGreaterThan(100);
    });

    test("it grows while its user runs", async () => {
      const before = await writerPid();
      await vm.run("muster volumes grow data 2G");
      await expect
        .poll(async () => Number((await inside("df -m /data | tail -n 1")).split(/ +/)[1]), EMULATED)
        .toBeGreaterThan(1900);
      await untilRedundant();
      expect(await writerPid()).toBe(before);
    });

    test("a heavy writer completes while the host has almost no memory", async () => {
      const before = await writerPid();
      // Without swap, the kernel cannot reclaim a tmpfs.
      await vm.run(`mkdir /mnt/full; mount -t tmpfs -o size=100% full /mnt/full
        fallocate --length $(awk '/^MemAvailable/ { print int($2 / 1024) - ${LEFT_MIB} }' /proc/meminfo)M /mnt/full/file`);
      const reclaimed = async () =>
        Number(await vm.run("awk '/^pgsteal_(kswapd|direct)/ { sum += $2 } END { print sum }' /proc/vmstat"));
      const pages = await reclaimed();
      await inside(`head -c 1048576 /dev/urandom >/tmp/part
        for n in 1 2 3 4; do for _ in $(seq 128); do cat /tmp/part; done >/data/file$n & done; wait; sync`);
      expect(((await reclaimed()) - pages) / 256).toBeGreaterThan(256);
      await vm.run("umount /mnt/full; echo 1 >/proc/sys/vm/drop_caches");
      await inside("for _ in $(seq 128); do cat /tmp/part; done | cmp - /data/file4");
      expect(await vm.run("dmesg")).not.toMatch(/blocked for more than|Out of memory|I\/O error/);
      await untilRedundant();
      expect(await writerPid()).toBe(before);
    });
  },
);
