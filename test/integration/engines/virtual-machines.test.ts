import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdir, mkdtemp, readdir, readFile, rename, rm, symlink, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { parseImageSetting } from "#agent/config/guest-os-settings.ts";
import { openDrivers } from "#agent/instances/host-drivers.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";
import { instanceMetrics } from "#agent/telemetry/metrics/instance-metrics.ts";
import { whyEmulated } from "#agent/host/programs/qemu-detection.ts";
import { instanceView } from "#shared/instances/status-views.ts";
import {
  changeInstance,
  createInstance,
  deleteInstance,
  growDisk,
  reinstallInstance,
  startInstance,
  stopInstance,
  type NewInstance,
} from "#shared/instances/operation-plans.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { GUEST_MIB, GuestShell, makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { SingleHostCluster, SELF } from "#test/support/single-host-cluster.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { driverSuite } from "#test/support/suites/instance-drivers.ts";
import { listenersOn } from "#agent/host/supervision/listening-sockets.ts";
import { resolveNic } from "#shared/instances/nics.ts";

// Tests Linux guests on real QEMU, using emulation if KVM is unavailable.

const SLOW = { timeout: 120_000, interval: 50 };
const WITHOUT_KVM = await whyEmulated(false);

let directory: string;
let guest: Awaited<ReturnType<typeof makeGuest>>;

const imageOf = (name: string, more: object = {}): ImageSetting =>
  parseImageSetting({ name, ...guest, ...more }, 1) as ImageSetting;

async function openVmDriver(dataDir: string) {
  const deps = {
    clock: new SystemClock(),
    log: new RecordingLog(),
    onEnd: () => undefined,
  };
  const options = { self: SELF, dataDir, imageSettings: [imageOf("small")], local: dataDir, homeMb: 0 };
  return (await openDrivers(deps, options)).drivers.vm;
}

describe.skipIf(VM_SKIP_REASON !== null)(VM_SKIP_REASON ?? "virtual machines", () => {
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), "muster-machines-"));
    guest = await makeGuest(directory);
  });
  afterAll(() => rm(directory, { recursive: true }));

  describe("driver", () => {
    driverSuite(async () => {
      const dataDir = await mkdtemp(join(directory, "host-"));
      await mkdir(join(dataDir, "instances"));
      const [driver, next] = [await openVmDriver(dataDir), await openVmDriver(dataDir)];
      return {
        driver,
        reopen: () => next,
        launch: async (n) => {
          const home = join(dataDir, `home-${n}`);
          await mkdir(home);
          const same = {
            run: 7,
            installed: 1,
            memory: GUEST_MIB,
            vcpus: 1,
            nics: [],
            resolvedNics: [],
            params: {},
            disks: [],
          };
          return {
            uuid: `vm-${process.pid}-${n}`,
            name: `vm${n}`,
            system: "small",
            home,
            untilMs: null,
            ...same,
          };
        },
        [Symbol.asyncDispose]: async () => {
          for (const uuid of await driver.list()) {
            await driver.kill(uuid);
            await driver.remove(uuid);
          }
        },
      };
    }, SLOW);
  });

  test("a guest's port is forwarded only at the instance's listen address", async () => {
    const dataDir = await mkdtemp(join(directory, "host-"));
    const home = join(dataDir, "home");
    await mkdir(home);
    const vm = await openVmDriver(dataDir);
    const uuid = `vm-${process.pid}-forwarding`;
    const nic = {
      uuid: "n-1",
      name: null,
      mac: "aa:00:00:00:00:01",
      ip: null,
      mode: null,
      link: null,
      vlan: null,
      network: null,
    };
    onTestFinished(async () => {
      await vm.kill(uuid);
      await vm.remove(uuid);
    });
    const { port = 0 } = await vm.start({
      uuid,
      name: "vm",
      system: "small",
      home,
      untilMs: null,
      run: 1,
      installed: 1,
      memory: GUEST_MIB,
      vcpus: 1,
      nics: [nic],
      resolvedNics: [resolveNic(withHosts(1).state, null, nic)],
      disks: [],
      params: { guest_port: "22" },
      listenAddress: "127.0.0.9",
    });
    expect(await listenersOn(port)).toMatchObject([{ address: "127.0.0.9" }]);
  });

  describe("on a host", () => {
    const DISK = { uuid: "d-1", name: null, size: 16 };
    const PARAMS = { ssh_key: "ssh-ed25519 AAAA me", user_data: "€".repeat(16_384) };
    const server = createServer((request, response) => {
      fetched.push(request.url ?? "");
      if (request.url === "/slow") return void response.write("so far");
      readFile(join(directory, request.url?.split("?")[0] ?? "")).then(
        (bytes) => response.end(bytes),
        () => response.writeHead(404).end(),
      );
    });
    const fetched: string[] = [];
    let host: SingleHostCluster;

    beforeAll(async () => {
      await writeFile(
        join(directory, "image.raw"),
        Buffer.from("as it was shipped".padEnd(8 * 2 ** 20, "\0")),
      );
      const qemuImg = (...args: string[]) => execFileSync("qemu-img", args, { cwd: directory });
      qemuImg("convert", "-O", "qcow2", "image.raw", "image.qcow2");
      qemuImg("create", "-f", "qcow2", "-F", "raw", "-b", "image.raw", "part.qcow2");
      execFileSync("gzip", ["--keep", "image.raw"], { cwd: directory });
      await once(server.listen(0, "127.0.0.1"), "listening");
      const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
      const checksum = createHash("sha512")
        .update(await readFile(join(directory, "image.qcow2")))
        .digest("hex");
      const images = [
        imageOf("small", { image: `${url}/image.qcow2`, checksum: `SHA512:${checksum.toUpperCase()}` }),
        imageOf("forged", { image: `${url}/image.raw?secret`, checksum: "0".repeat(64) }),
        imageOf("gone", { image: `${url}/none`, checksum: "1".repeat(64) }),
        imageOf("slow", { image: `${url}/slow`, checksum: "2".repeat(64) }),
        imageOf("part", { image: join(directory, "part.qcow2") }),
        imageOf("packed", { image: join(directory, "image.raw.gz") }),
        ...["vmdk", "vhdx", "vpc", "vdi"].map((format) => {
          const image = join(directory, `image.${format}`);
          execFileSync("qemu-img", ["create", "-q", "-f", format, image, "8M"]);
          return imageOf(format, { image });
        }),
        parseImageSetting({ name: "uefi", image: join(directory, "uefi.raw") }, 1) as ImageSetting,
      ];
      await writeFile(join(directory, "uefi.raw"), `${"\0".repeat(512)}EFI PART`.padEnd(4096, "\0"));
      host = await SingleHostCluster.create({ imageSettings: images, jobTimeoutMs: SLOW.timeout });
      const hvparams = { kernel_args: "told=yes" };
      expect(await create(1, { params: PARAMS, hvparams })).toMatchObject({ status: "success" });
    });
    afterAll(async () => {
      await host[Symbol.asyncDispose]();
      server.close().closeAllConnections();
    });

    const spec = (n: number, more: Partial<NewInstance> = {}): NewInstance =>
      makeInstanceSpec(n, { kind: "vm", system: "small", disk_template: "file", disks: [DISK], ...more });
    const create = (n: number, more?: Partial<NewInstance>) =>
      host.runJob(createInstance(host.clusterView, spec(n, more), { ignorePolicy: true }));
    const vm = (n = 1): Instance => host.registry.state.instances.get(`i-${n}`) as Instance;
    const view = () => instanceView(host.clusterView, vm());
    const succeeds = async (work: Parameters<SingleHostCluster["runJob"]>[0]) =>
      expect((await host.runJob(work)).ops).toMatchObject([{ status: "success" }]);
    const shellOf = async (): Promise<GuestShell> => {
      const { consoles } = host.instances;
      const session = await consoles.open(SELF, "i-1", "serial");
      return GuestShell.connect({
        read: (from) => consoles.read(SELF, session, from),
        write: (data) => consoles.write(SELF, session, data),
      });
    };

    /** Starts the shared VM if a test has left it down, and waits until it has booted. */
    const ensureBooted = async (): Promise<GuestShell> => {
      if (view().status !== "running") await succeeds(startInstance(host.clusterView, vm()));
      return shellOf();
    };

    test("a guest gets its image, its name and its keys", async () => {
      const shell = await ensureBooted();
      expect(await shell.run("head -c 17 /dev/vda; echo")).toBe("as it was shipped");
      expect(await shell.run("cat /proc/cmdline")).toMatch(/ told=yes$/);
      expect(await shell.run("cat /sys/class/net/eth0/address")).toBe(vm().nics[0]?.mac);
      const meta = await shell.run(
        "mkdir /seed; mount -o ro $(findfs LABEL=CIDATA) /seed; cat /seed/meta-data",
      );
      expect(JSON.parse(meta)).toMatchObject({
        "local-hostname": "web1.example.com",
        "public-keys": ["ssh-ed25519 AAAA me"],
      });
      const checksum = createHash("md5").update(PARAMS.user_data).digest("hex");
      expect(await shell.run("md5sum </seed/user-data")).toBe(`${checksum}  -`);
    });

    test.skipIf(WITHOUT_KVM !== null)(
      `a VM runs with KVM${WITHOUT_KVM === null ? "" : `; not here: ${WITHOUT_KVM}`}`,
      async () => {
        expect(await (await ensureBooted()).run("dmesg | grep 'Hypervisor detected'")).toContain("KVM");
      },
    );

    test("a VM's resource usage appears in the host's metrics", async () => {
      await (await ensureBooted()).run("dd if=/dev/zero of=/dev/vda bs=1M seek=4 count=3 conv=fsync");
      const metrics = instanceMetrics(() => host.instances.usage);
      const least = {
        memory_bytes: 2 ** 25,
        cpu_seconds_total: 0.5,
        disk_used_bytes: 3 * 2 ** 20,
        disk_written_bytes_total: 3 * 2 ** 20,
        disk_read_bytes_total: 1,
      };
      await vi.waitFor(async () => {
        const collected = await Promise.all(metrics.map((metric) => metric.get()));
        for (const [figure, value] of Object.entries(least)) {
          const [first] = collected.find(({ name }) => name === `muster_instance_${figure}`)?.values ?? [];
          expect(first?.labels).toEqual({ name: "web1.example.com" });
          expect(first?.value, figure).toBeGreaterThanOrEqual(value);
        }
      }, SLOW);
    });

    test("a VM survives an agent restart and supports device hot-plug and removal", async () => {
      await (await ensureBooted()).run("echo remembered >/note");
      await host.stop();
      await host.start();
      const shell = await shellOf();
      expect(await shell.run("cat /note")).toBe("remembered");
      const untilOutput = (command: string, expected: string) =>
        vi.waitFor(
          async () => expect((await shell.run(command)).replaceAll(/\s+/g, " ")).toBe(expected),
          SLOW,
        );
      await succeeds(growDisk(host.clusterView, vm(), 0, 32));
      await untilOutput("blockdev --getsize64 /dev/vda", String(32 * 2 ** 20));
      const [{ disks, nics }, mac] = [vm(), "aa:00:00:00:00:02"];
      const more = {
        disks: [...disks, { ...DISK, uuid: "d-2" }],
        nics: nics.flatMap((nic) => [nic, { ...nic, uuid: "n-2", mac }]),
      };
      await succeeds(changeInstance(host.clusterView, vm(), more));
      await untilOutput("cat /sys/block/vdc/serial; echo; cat /sys/class/net/eth1/address", `d2 ${mac}`);
      await succeeds(changeInstance(host.clusterView, vm(), { disks, nics }));
      await untilOutput(
        "echo /sys/block/* /sys/class/net/e*",
        "/sys/block/vda /sys/block/vdb /sys/class/net/eth0",
      );
      expect(await readdir(join(host.root, "disks", "i-1"))).not.toContain("disk-d-2");
    });

    test("a NIC on a missing bridge is rejected, and the VM keeps running", async () => {
      await ensureBooted();
      const { nics } = vm();
      const wrong = nics.flatMap((nic) => [nic, { ...nic, uuid: "n-3", mac: null, link: "nosuchbridge" }]);
      const { ops } = await host.runJob(changeInstance(host.clusterView, vm(), { nics: wrong }));
      expect(JSON.stringify(ops)).toContain("this host has no bridge nosuchbridge");
      expect(view().status).toBe("running");
      await succeeds(changeInstance(host.clusterView, vm(), { nics }));
    });

    test("a symlink in place of the console socket is not followed", async () => {
      await ensureBooted();
      const home = join(host.root, "disks", "i-1", "home");
      const names = await readdir(home);
      const [vnc = "", monitor = ""] = ["vnc", "monitor"].map((begin) =>
        names.find((name) => name.startsWith(begin)),
      );
      await rename(join(home, vnc), join(home, "aside"));
      onTestFinished(() => rename(join(home, "aside"), join(home, vnc)));
      await symlink(monitor, join(home, vnc));
      await expect(host.instances.consoles.open(SELF, "i-1", "vnc")).rejects.toThrow("open the console");
    });

    test("a VM is restarted after a kernel panic, but not after a power-off", async () => {
      await (await ensureBooted()).type("echo c >/proc/sysrq-trigger");
      await vi.waitFor(() => expect(view().report).toMatchObject({ state: "up", end: { code: 1 } }), SLOW);
      await (await shellOf()).type("poweroff -f");
      await vi.waitFor(() => expect(view().status).toBe("USER_down"), SLOW);
      expect(view().report?.end?.why).toBe("the guest powered off");
      await succeeds(startInstance(host.clusterView, vm()));
    });

    test("a stop uses the power button and keeps the disk, and a reinstall restores the image", async () => {
      const begin = async () =>
        (await readFile(join(host.root, "disks", "i-1", "disk-d-1"))).toString("utf8", 0, 17);
      const shell = await ensureBooted();
      await shell.run("printf 'as it was changed' | dd of=/dev/vda conv=fsync 2>/dev/null");
      await succeeds(stopInstance(host.clusterView, vm()));
      expect(await readFile(join(host.root, "instances", "i-1", "output.log"), "utf8")).toContain(
        "the button was pressed",
      );
      expect(await begin()).toBe("as it was changed");
      await succeeds(reinstallInstance(host.clusterView, vm()));
      expect(await begin()).toBe("as it was shipped");
      const downloads = fetched.filter((url) => url === "/image.qcow2");
      expect(downloads, "it was fetched once").toHaveLength(1);
    });

    test("a stalled image download blocks neither agent shutdown nor deletion", async () => {
      const id = await host.submit(
        createInstance(host.clusterView, spec(2, { system: "slow" }), { ignorePolicy: true }),
      );
      const untilRequested = (times: number) =>
        vi.waitFor(() => expect(fetched.filter((url) => url === "/slow")).toHaveLength(times), SLOW);
      await untilRequested(1);
      await host.stop();
      await host.start();
      await untilRequested(2);
      expect(instanceView(host.clusterView, vm(2)).report?.state).toBe("making");
      await host.registry.submit({ type: "job.cancel", id }, { by: "a" });
      await succeeds(deleteInstance(host.clusterView, vm(2), { graceS: 0 }));
    });

    test.each<[Partial<NewInstance>, string]>([
      [{ system: "forged" }, "/image.raw does not match the configured checksum"],
      [{ system: "gone" }, "the server responded with HTTP 404"],
      [{ system: "part" }, "depends on a backing or data file"],
      [{ system: "packed" }, "is compressed with gzip"],
      [{ system: "vmdk" }, "is a VMDK image; convert it"],
      [{ system: "vhdx" }, "is a VHDX image"],
      [{ system: "vpc" }, "is a VHD image"],
      [{ system: "vdi" }, "is a VDI image"],
      [{ system: "uefi" }, "boots only with UEFI"],
      [{ disks: [{ ...DISK, size: 4 }] }, "needs a first disk of at least 8 MiB"],
      [{ disks: [], disk_template: "diskless" }, "small needs a disk"],
      [{ hvparams: { machine_version: "pc-i440fx-99.0" } }, "does not support machine type pc-i440fx-99.0"],
      [{ hvparams: { cpu_type: "Abacus" } }, "Abacus"],
    ])("%j is refused: %s", async (more, reason) => {
      const { status, ops } = await create(2, more);
      expect([status, JSON.stringify(ops)]).toEqual(["error", expect.stringContaining(reason)]);
      await succeeds(deleteInstance(host.clusterView, vm(2), { graceS: 0 }));
    });
  });
});
