import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdir, mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { parseImageSetting } from "#agent/config/guest-os-settings.ts";
import type { ContainerDriver } from "#agent/instances/drivers/container/driver.ts";
import { openDrivers } from "#agent/instances/host-drivers.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { debianImages, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";
import { LONG, SELF } from "#test/support/single-host-cluster.ts";

// Compares the files inside containers with those that podman unpacks from the same image.

const SKIP_REASON =
  CONTAINER_SKIP_REASON ??
  OCI_SKIP_REASON ??
  (existsSync("/usr/bin/podman") ? null : "podman is the reference");
const SUPPORT = join(import.meta.dirname, "../../support/instances");
const LIST = `/usr/bin/python3 - <${SUPPORT}/list-tree.py`;
const EDGE_CASES = `python3 ${SUPPORT}/layer-cases.py; umoci init --layout layout; umoci new --image layout:1
  for n in 1 2 3; do umoci raw add-layer --image layout:1 $n.tar; done
  umoci config --image layout:1 --config.entrypoint ''`;
const ARCHIVE = "skopeo copy --quiet oci:layout:1 oci-archive:image.tar";
const HOUR_MS = 3_600_000;

describe.skipIf(SKIP_REASON !== null)(SKIP_REASON ?? "a container's files", () => {
  let directory: string;
  let driver: ContainerDriver;
  let stack: AsyncDisposableStack;

  const run = async (script: string): Promise<string> =>
    (await promisify(execFile)("bash", ["-ec", script], { cwd: directory, maxBuffer: 2 ** 26 })).stdout;
  const unpacked = async () =>
    (await readdir(join(directory, "container-images"))).filter((name) => name.length === 32);

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), "muster-trees-"));
    stack = new AsyncDisposableStack();
    stack.defer(() => rm(directory, { recursive: true }));
    await mkdir(join(directory, "instances"));
    const image = { name: "image", image: join(directory, "image.tar"), command: ["sleep", "100000"] };
    const deps = { clock: new SystemClock(), log: new RecordingLog(), onEnd() {}, rulesLevel: () => 5 };
    const images = [parseImageSetting(image, 1) as ImageSetting];
    const options = { self: SELF, dataDir: directory, imageSettings: images, local: directory, homeMb: 0 };
    driver = stack.use(await openDrivers(deps, options)).drivers.container;
  });
  afterEach(() => stack.disposeAsync());

  /** Starts a container of image.tar. */
  async function start(name: string, diskMib = 0) {
    const uuid = `${name}-${process.pid}`;
    const [home, path] = [join(directory, uuid, "home"), join(directory, uuid, `disk-${uuid}`)];
    const paths = { home, disks: diskMib === 0 ? [] : [{ uuid, path, size: diskMib }] };
    if (!existsSync(home)) {
      await run(`mkdir -p ${home}; [ ${diskMib} = 0 ] || truncate -s ${diskMib}M ${path}`);
      await driver.install({ system: "image" }, paths, AbortSignal.timeout(LONG.timeout * 5));
    }
    const same = { run: 1, installed: 1, memory: 128, vcpus: 1, nics: [], resolvedNics: [], params: {} };
    await driver.start({ uuid, name, system: "image", untilMs: null, ...paths, ...same });
    const remove = () => driver.kill(uuid).then(() => driver.remove(uuid));
    stack.defer(remove);
    const pid = await vi.waitFor(async () => {
      const pids = await run("pgrep --full '^sleep 100000$'");
      for (const one of pids.trim().split("\n"))
        if ((await readFile(`/proc/${one}/environ`, "utf8")).includes(`/${uuid}\0`)) return one;
      throw new Error(JSON.stringify(await driver.inspect(uuid)));
    }, LONG);
    return {
      remove,
      stop: () => driver.kill(uuid).then(() => driver.clearState(uuid)),
      list: async () => (await run(`nsenter --user --target ${pid} ${LIST} /proc/${pid}/root`)).split("\n"),
      inside: (script: string) =>
        run(`nsenter --user --target ${pid} sh -ec 'cd /proc/${pid}/root; ${script}'`),
    };
  }

  /** Only podman's vfs driver applies every layer as specified. */
  async function podmanTree(): Promise<readonly string[]> {
    const podman =
      "podman --root $PWD/podman --runroot $PWD/podman/run --storage-driver vfs --events-backend none";
    const script = `root=$(${podman} image mount "$(${podman} pull --quiet oci-archive:image.tar)")
      chmod 755 $root; ${LIST} $root; rm -r podman`;
    return (await run(script)).split("\n");
  }

  test("the edge cases of layers give podman's tree, on an overlay and on a disk, from every format", async () => {
    await run(`${EDGE_CASES}; ${ARCHIVE}`);
    const reference = await podmanTree();
    expect(reference).toContainEqual(expect.stringContaining("'./var/mail', 'drwxrwsr-x', 0, 8"));
    expect(await (await start("overlay")).list()).toEqual(reference);
    expect(await (await start("disk", 32)).list()).toEqual(reference);
    for (const [name, convert] of Object.entries({
      zstd: "skopeo copy --quiet --dest-compress-format zstd oci:layout:1 oci-archive:image.tar",
      saved: "skopeo copy --quiet oci:layout:1 docker-archive:image.tar:shop:1",
    })) {
      await run(`rm image.tar; ${convert}`);
      expect(await (await start(name)).list()).toEqual(reference);
    }
  });

  test.each(["nginx", "postgres", "python"])(
    "Debian with %s gives podman's tree",
    async (tag) => {
      await run(`skopeo copy --quiet oci:${await debianImages()}:${tag} oci:layout:1
        umoci config --image layout:1 --clear config.entrypoint; ${ARCHIVE}`);
      const reference = await podmanTree();
      expect(reference.length).toBeGreaterThan(5000);
      expect(await (await start(tag)).list()).toEqual(reference);
    },
    900_000,
  );

  test("a file whose owner is beyond the container's IDs belongs to root, and a device is left out", async () => {
    await run(`mkdir -p root/bin root/dev; cp /bin/busybox root/bin/sleep; mknod root/dev/disk b 8 0
      touch root/far; chown 1500000000:1500000000 root/far; tar -cf 1.tar -C root .
      umoci init --layout layout; umoci new --image layout:1; umoci raw add-layer --image layout:1 1.tar; ${ARCHIVE}`);
    expect(await (await start("far")).inside("stat -c %u:%g far; test ! -e dev/disk")).toBe("0:0\n");
  });

  test("containers share one unpacked image, keep their own changes, and it goes an hour after the last", async () => {
    await run(`${EDGE_CASES}; ${ARCHIVE}`);
    const [one, two] = await Promise.all([start("one"), start("two")]);
    await one.inside("echo changed >linked; mv old renamed");
    expect([await two.inside("cat linked"), await unpacked()]).toEqual(["linked", [expect.any(String)]]);
    expect(await one.inside("stat -c %d . linked noted | uniq | wc -l")).toBe("1\n");
    await one.stop();
    await two.remove();
    await driver.pruneImages(Date.now() + 2 * HOUR_MS);
    const again = await start("one");
    expect(await again.inside("cat linked; ls renamed")).toBe("changed\nnew\n");
    await again.remove();
    await driver.pruneImages(Date.now() + HOUR_MS / 2);
    expect(await unpacked()).toHaveLength(1);
    await driver.pruneImages(Date.now() + 2 * HOUR_MS);
    expect(await unpacked()).toEqual([]);
  });
});
