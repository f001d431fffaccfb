import { execFileSync } from "node:child_process";
import { mkdir, mkdtemp, readdir, readFile, rm, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { parseImageSetting } from "#agent/config/guest-os-settings.ts";
import { UnpackedImages } from "#agent/instances/drivers/container/unpacked-images.ts";
import type { Runner } from "#agent/instances/drivers/driver-interface.ts";
import { openDrivers } from "#agent/instances/host-drivers.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";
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
import { driverSuite } from "#test/support/suites/instance-drivers.ts";
import {
  CONTAINER_COMMAND,
  makeRootArchive,
  CONTAINER_SKIP_REASON,
} from "#test/support/instances/container-image.ts";
import { expectWorkloadUsage, WORKLOAD_SCRIPT } from "#test/support/instances/instance-resource-usage.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { LONG, SingleHostCluster, SELF } from "#test/support/single-host-cluster.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Tests containers with real runc. Bridged NICs and crun are covered by test/package/systemd/vms-and-containers.test.ts.

let directory: string;
let image: string;

const imageOf = (name: string, more: object = {}): ImageSetting =>
  parseImageSetting({ name, image, command: CONTAINER_COMMAND, ...more }, 1) as ImageSetting;

describe.skipIf(CONTAINER_SKIP_REASON !== null)(CONTAINER_SKIP_REASON ?? "containers", () => {
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), "muster-containers-"));
    image = makeRootArchive(directory);
  });
  afterAll(() => rm(directory, { recursive: true }));

  describe("driver", () => {
    driverSuite(async () => {
      const dataDir = await mkdtemp(join(directory, "host-"));
      await mkdir(join(dataDir, "instances"));
      const deps = {
        clock: new SystemClock(),
        log: new RecordingLog(),
        onEnd: () => undefined,
        rulesLevel: () => 4,
      };
      const options = { self: SELF, dataDir, imageSettings: [imageOf("small")], local: dataDir, homeMb: 0 };
      const driver = (await openDrivers(deps, options)).drivers.container;
      const next = (await openDrivers(deps, options)).drivers.container;
      return {
        driver,
        reopen: () => next,
        launch: async (n) => {
          const uuid = `box-${process.pid}-${n}`;
          const [home, path] = [join(dataDir, `home-${n}`), join(dataDir, `disk-${uuid}`)];
          await mkdir(home);
          await writeFile(path, "");
          await truncate(path, 16 * 2 ** 20);
          const place = { home, disks: [{ uuid, path, size: 16 }] };
          await driver.install?.({ system: "small", params: {} }, place, new AbortController().signal);
          const same = {
            run: 7,
            installed: 1,
            memory: 128,
            vcpus: 1,
            nics: [],
            resolvedNics: [],
            params: {},
          };
          return { uuid, name: `box${n}`, system: "small", untilMs: null, ...place, ...same };
        },
        [Symbol.asyncDispose]: async () => {
          for (const uuid of await driver.list()) {
            await driver.kill(uuid);
            await driver.remove(uuid);
          }
        },
      };
    });
  });

  test("a shutdown ends the unpacking of an image, and removes its files", async () => {
    const parent = await mkdtemp(join(directory, "unpacked-"));
    const started = Promise.withResolvers<void>();
    const kill = vi.fn<Runner["kill"]>();
    const endless = {
      start: started.resolve,
      inspect: () => ({ state: "up" }),
      kill,
      remove: () => undefined,
    };
    const unpacked = new UnpackedImages(
      { runner: endless as unknown as Runner, images: { find: async () => image } },
      { directory: parent, runtime: "runc" },
    );
    const failure = unpacked
      .provide({ source: image, checksum: null }, new AbortController().signal)
      .catch(String);
    await started.promise;
    await unpacked[Symbol.asyncDispose]();
    expect([kill.mock.calls.length, await readdir(parent)]).toEqual([1, []]);
    expect(await failure).toContain("shutting down");
  });

  describe("on a host", () => {
    const diskOf = (n: number, size = 32) => ({ uuid: `box-disk-${n}`, name: null, size });
    let host: SingleHostCluster;

    beforeAll(async () => {
      await writeFile(join(directory, "text"), "no archive".repeat(100));
      await writeFile(join(directory, "oci-layout"), "{}");
      execFileSync("tar", ["-cf", "layers.tar", "oci-layout"], { cwd: directory });
    });

    beforeEach(async () => {
      const images = [
        imageOf("small"),
        imageOf("text", { image: join(directory, "text") }),
        imageOf("layers", { image: join(directory, "layers.tar") }),
      ];
      host = await SingleHostCluster.create({ imageSettings: images });
      expect(await create(1)).toMatchObject({ status: "success" });
    });
    afterEach(() => host[Symbol.asyncDispose]());

    const create = (n: number, more?: Partial<NewInstance>) => {
      const same = { kind: "container", system: "small", disk_template: "file" } as const;
      const spec = makeInstanceSpec(n, { ...same, disks: [diskOf(n)], ...more });
      return host.runJob(createInstance(host.clusterView, spec, { ignorePolicy: true }));
    };
    const container = (n = 1): Instance => host.registry.state.instances.get(`i-${n}`) as Instance;
    const report = () => instanceView(host.clusterView, container()).report;
    const succeeds = async (work: Parameters<SingleHostCluster["runJob"]>[0]) =>
      expect((await host.runJob(work)).ops).toMatchObject([{ status: "success" }]);
    const printed = () => readFile(join(host.root, "instances", "i-1", "output.log"), "utf8");
    let runs = 0;

    /** Restarts the container with `script`, leaves it running, and returns the script's output. */
    async function runInContainer(script: string): Promise<string> {
      runs += 1;
      const params = { do: `echo "<${runs}"; { ${script}; } 2>&1; echo "${runs}>"; sleep 100000 & wait` };
      await succeeds(stopInstance(host.clusterView, container()));
      await succeeds(changeInstance(host.clusterView, container(), { params }));
      await succeeds(startInstance(host.clusterView, container()));
      return vi.waitFor(async () => {
        const [, output] = new RegExp(`<${runs}\n(.*)${runs}>\n`, "s").exec(await printed()) ?? [];
        return output?.trim() ?? Promise.reject(new Error(await printed()));
      }, LONG);
    }

    test("a container has its image's files and owners, and its own hostname", async () => {
      expect(
        await runInContainer(
          "cat /etc/note; stat -c '%u %g %a' /etc/note; id -u; hostname; echo $DISK_0_PATH",
        ),
      ).toBe("shipped\n33 34 4640\n0\nweb1.example.com\n/");
    });

    test("container root is unprivileged and isolated from the host", async () => {
      const tries = [
        `ls ${host.root}`,
        "ls /dev/disk",
        "mknod /disk b 8 0",
        "mount -t tmpfs none /mnt",
        "unshare -U true",
        "ip link set lo mtu $(cat /sys/class/net/lo/mtu)",
        "echo 1 >/proc/sys/kernel/sysrq",
        `kill -0 ${process.pid}`,
      ];
      const script = tries.map((one) => `(${one}) >/dev/null 2>&1 && echo 'could ${one}'`).join("; ");
      expect(await runInContainer(`mkdir -p /mnt; ${script}; echo $(cat /proc/self/uid_map)`)).toMatch(
        /^0 1\d{9} 65536$/,
      );
    });

    test("concurrent containers get distinct uid ranges, while their disks use a fixed range", async () => {
      expect(
        await create(3, { params: { do: "cat /proc/self/uid_map; sleep 100000 & wait" } }),
      ).toMatchObject({ status: "success" });
      const firstId = (map: string): number => Number(/0 +(\d+) +65536/.exec(map)?.[1] ?? expect.fail(map));
      const log = join(host.root, "instances", "i-3", "output.log");
      const other = await vi.waitFor(async () => firstId(await readFile(log, "utf8")), LONG);
      const own = firstId(await runInContainer("touch /made; cat /proc/self/uid_map"));
      await succeeds(deleteInstance(host.clusterView, container(3), { graceS: 0 }));
      expect(Math.abs(own - other)).toBeGreaterThanOrEqual(65_536);
      await succeeds(stopInstance(host.clusterView, container()));
      const disk = join(host.root, "disks", "i-1", `disk-${diskOf(1).uuid}`);
      const stored = execFileSync("/sbin/debugfs", ["-R", "stat /made", disk], { stdio: "pipe" });
      expect(stored.toString()).toContain("User: 1878982656");
    });

    test("a container without a bridged NIC serves on a host port across an agent restart", async () => {
      await runInContainer("httpd -p 127.0.0.1:$PORT -h /etc");
      const url = `http://127.0.0.1:${report()?.port}/note`;
      await host.stop();
      await host.start();
      expect(await (await fetch(url)).text()).toBe("shipped\n");
    });

    test("storage is limited to the disks, and grown or added disks apply at the next start", async () => {
      expect(await runInContainer("dd if=/dev/zero of=/big bs=1M count=40; rm /big")).toContain(
        "No space left",
      );
      await succeeds(growDisk(host.clusterView, container(), 0, 64));
      await succeeds(
        changeInstance(host.clusterView, container(), { disks: [...container().disks, diskOf(9)] }),
      );
      const script = "dd if=/dev/zero of=/big bs=1M count=40 2>/dev/null && echo fits >$DISK_1_PATH/note";
      expect(await runInContainer(`${script}; rm /big; cat /mnt/disk1/note`)).toBe("fits");
    });

    test("a volume starts empty, and outlasts a reinstall that resets the rest", async () => {
      const volumes = ["/etc/new", "/var/lib/db"].map((mount, at) => ({ ...diskOf(at + 5), mount }));
      const run =
        "cd /var/lib/db; found=$(ls -A . /left); touch row /left; echo found $found in $DISK_2_PATH; exec sleep 100000";
      expect(await create(3, { disks: volumes, params: { do: `exec 2>&-; ${run}` } })).toMatchObject({
        status: "success",
      });
      const output = () => readFile(join(host.root, "instances", "i-3", "output.log"), "utf8");
      await vi.waitFor(async () => expect(await output()).toContain("found .: in /var/lib/db\n"), LONG);
      await succeeds(stopInstance(host.clusterView, container(3)));
      await succeeds(reinstallInstance(host.clusterView, container(3)));
      await succeeds(startInstance(host.clusterView, container(3)));
      await vi.waitFor(async () => expect(await output()).toContain("found .: row in /var/lib/db\n"), LONG);

      // An imported disk can hold anything.
      await succeeds(stopInstance(host.clusterView, container(3)));
      const disk = join(host.root, "disks", "i-3", `disk-${diskOf(5).uuid}`);
      const input = `rmdir data\nsymlink data ${directory}\n`;
      execFileSync("/sbin/debugfs", ["-w", "-f", "-", disk], { input, stdio: "pipe" });
      await host.runJob(startInstance(host.clusterView, container(3)));
      await vi.waitFor(
        async () => expect(await output()).toContain("the disk of /etc/new holds no volume"),
        LONG,
      );
      await succeeds(deleteInstance(host.clusterView, container(3), { graceS: 0 }));
    });

    test("a stop sends SIGTERM, and writes made during shutdown persist", async () => {
      await runInContainer("trap 'echo asked >/etc/last; exit' TERM");
      expect(await runInContainer("cat /etc/last")).toBe("asked");
    });

    test("a forced stop leaves no processes or loop devices, and an intact disk", async () => {
      // The background process clears its environment, so nothing there identifies its instance.
      await runInContainer("echo kept >/etc/note; trap '' TERM; (env -i setsid sleep 100077 &)");
      await succeeds(stopInstance(host.clusterView, container(), { graceS: 0 }));
      expect(execFileSync("ps", ["-eo", "args"], { encoding: "utf8" })).not.toContain("sleep 100077");
      expect(execFileSync("losetup", { encoding: "utf8" })).not.toContain("box-disk-");
      const disk = join(host.root, "disks", "i-1", `disk-${diskOf(1).uuid}`);
      expect(execFileSync("/sbin/debugfs", ["-R", "cat /etc/note", disk], { stdio: "pipe" }).toString()).toBe(
        "kept\n",
      );
    });

    test("the program's exit is reported, and a reinstall restores the image", async () => {
      await runInContainer("echo changed >/etc/note");
      await succeeds(stopInstance(host.clusterView, container()));
      await succeeds(
        changeInstance(host.clusterView, container(), { params: { do: "cat /etc/note; exit 7" } }),
      );
      await succeeds(reinstallInstance(host.clusterView, container()));
      await host.runJob(startInstance(host.clusterView, container()));
      const end = { code: 7, said: expect.stringMatching(/shipped$/) };
      await vi.waitFor(() => expect(report()).toMatchObject({ end }), LONG);
    });

    test("resource usage is counted although the container has its own session", async () => {
      await succeeds(growDisk(host.clusterView, container(), 0, 128));
      await runInContainer(WORKLOAD_SCRIPT);
      await host.stop();
      await host.start();
      const [used] = host.instances.usage;
      expectWorkloadUsage(used);
      expect(used?.stored).toBeGreaterThan(64 * 2 ** 20);
    });

    test("the memory limit is enforced, and can be raised without a restart", async () => {
      const holds = (mib: number) => `dd if=/dev/zero of=/dev/null bs=${mib}M count=1 2>/dev/null`;
      const script = `until ${holds(150)}; do echo refused; sleep 0.3; done; echo granted; exec ${holds(300)}`;
      await succeeds(stopInstance(host.clusterView, container()));
      await succeeds(changeInstance(host.clusterView, container(), { params: { do: script } }));
      await succeeds(startInstance(host.clusterView, container()));
      await vi.waitFor(async () => expect(await printed()).toContain("refused"), LONG);
      expect(await printed()).not.toContain("granted");
      await succeeds(changeInstance(host.clusterView, container(), { memory: { min: 256, max: 256 } }));
      const end = {
        why: "killed for exceeding the memory limit of 256 MiB; raise its `memory`",
        said: expect.stringContaining("granted"),
      };
      await vi.waitFor(() => expect(report()).toMatchObject({ end }), LONG);
    });

    test.each<[Partial<NewInstance>, string]>([
      [{ system: "text" }, "the image cannot be unpacked: tar: This does not look like a tar archive"],
      [{ system: "layers" }, "the image cannot be unpacked: "],
      [{ disks: [diskOf(2, 1)] }, "the image needs a larger first disk"],
    ])("%j is refused: %s", async (more, reason) => {
      const { status, ops } = await create(2, more);
      expect([status, JSON.stringify(ops)]).toEqual(["error", expect.stringContaining(reason)]);
      await succeeds(deleteInstance(host.clusterView, container(2), { graceS: 0 }));
    });
  });
});
