import { execFile } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { debianImages } from "#test/support/instances/oci-images.ts";

import type { SystemdHosts } from "./hosts.ts";

/** Adds full Debian images to the cluster of `h1`, under their tags. */
export async function addDebianImages(
  hosts: SystemdHosts,
  tags: NonNullable<Parameters<typeof debianImages>[0]>,
): Promise<void> {
  await using directory = await mkdtempDisposable("/var/tmp/muster-archives-");
  const layout = await debianImages(tags);
  for (const tag of tags) {
    const archive = join(directory.path, `${tag}.tar`);
    await promisify(execFile)("skopeo", [
      "copy",
      "--quiet",
      `oci:${layout}:${tag}`,
      `oci-archive:${archive}`,
    ]);
    await hosts.put("h1", archive, "/srv");
    await hosts.run("h1", `muster images add ${tag} --kind container --file /srv/${tag}.tar`);
  }
}
