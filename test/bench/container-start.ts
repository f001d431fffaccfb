import { execFile } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { bootPackagedHosts } from "#test/bench/packaged-hosts.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import { debianImages } from "#test/support/instances/oci-images.ts";

const FURTHER_CONTAINERS = 9;
const COMMAND_S_MAX = 300;
/** podman uses the same runtime as muster. */
const PODMAN =
  "podman --runtime runc --root $PWD/root --runroot $PWD/run --tmpdir $PWD/tmp --events-backend none";
/** podman's default resource limits exceed the hard limits of some machines. */
const PODMAN_RUN_OPTIONS = "--network none --pull never --ulimit nofile=1024:1024 --ulimit nproc=1024:1024";

interface Product {
  readonly name: string;
  readonly run: (script: string) => Promise<string>;
  readonly importImage: string;
  readonly startContainer: (name: string) => string;
  /** Prints the number of running containers. */
  readonly countRunning: string;
}

/** Starts containers of Debian with nginx one after another, under the package and under podman. */
export async function benchContainerStart(report: Report): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const { path: cwd } = stack.use(await mkdtempDisposable("/var/tmp/muster-podman-"));
  const run = async (script: string): Promise<string> =>
    (await promisify(execFile)("bash", ["-ec", script], { cwd })).stdout;
  await run(`skopeo copy --quiet oci:${await debianImages()}:nginx oci-archive:nginx.tar:localhost/nginx:1`);
  const peer = (await run("podman --version")).trim();
  report.chapter(
    `${1 + FURTHER_CONTAINERS} containers of Debian with nginx, until each command returns; ${peer}`,
  );

  const hosts = await bootPackagedHosts(stack, { count: 1 });
  await hosts.put("h1", join(cwd, "nginx.tar"), "/srv");
  await measure(report, {
    name: "muster",
    run: (script) => hosts.run("h1", script),
    importImage: "muster images add nginx --kind container --file /srv/nginx.tar",
    startContainer: (name) => `muster instances create ${name} --image nginx --memory 128M`,
    countRunning: "muster instances | grep -c ' running '",
  });

  stack.defer(async () => {
    await run(`${PODMAN} rm --all --force --time 0`);
    // podman can leave its storage mounted.
    await run("! mountpoint --quiet root/overlay || umount --lazy root/overlay");
  });
  await measure(report, {
    name: "podman",
    run,
    importImage: `${PODMAN} load --input nginx.tar`,
    startContainer: (name) => `${PODMAN} run --detach --name ${name} ${PODMAN_RUN_OPTIONS} localhost/nginx:1`,
    countRunning: `${PODMAN} ps --quiet | wc -l`,
  });
}

async function measure(report: Report, product: Product): Promise<void> {
  const { name, run, importImage, startContainer, countRunning } = product;
  // The shell takes the time, which excludes entering the host.
  const secondsOf = async (command: string): Promise<number> =>
    Number(
      await run(
        `began=$(date +%s%N); timeout ${COMMAND_S_MAX} ${command} >&2; echo $(($(date +%s%N) - began))`,
      ),
    ) / 1e9;
  const first = (await secondsOf(importImage)) + (await secondsOf(startContainer("web0")));
  const further: number[] = [];
  for (let n = 1; n <= FURTHER_CONTAINERS; n += 1) further.push(await secondsOf(startContainer(`web${n}`)));
  if (Number(await run(countRunning)) !== 1 + FURTHER_CONTAINERS)
    throw new Error(`a container of ${name} has exited`);
  report.row(`${name}, import and first container`, first, "s");
  report.row(`${name}, a further container, p50`, median(further), "s");
}
