import { execFile } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { REGISTRY_PROGRAM } from "#test/support/instances/oci-images.ts";

import type { SystemdHosts } from "./hosts.ts";

const REGISTRY = {
  version: 0.1,
  http: { addr: "127.0.0.1:5000" },
  storage: { filesystem: { rootdirectory: "/srv/registry" } },
};
const MIRRORS = ["docker.io", "registry.example.com"]
  .map((prefix) => `[[registry]]\nprefix = "${prefix}"\nlocation = "127.0.0.1:5000"\ninsecure = true`)
  .join("\n");

/** Returns a script that pushes a tag of /srv/layout to the registry of `serveImages`. */
export function pushScript(tag: string, name: string): string {
  return `skopeo copy --quiet --dest-tls-verify=false --format v2s2 oci:/srv/layout:${tag} docker://127.0.0.1:5000/${name}`;
}

/**
 * Copies an OCI layout to /srv/layout on a host, and runs a registry there that stands for the public ones.
 *
 * @param names The name in the registry for each tag of the layout.
 */
export async function serveImages(
  hosts: SystemdHosts,
  layout: string,
  names: Readonly<Record<string, string>>,
  host = "h1",
): Promise<void> {
  await using directory = await mkdtempDisposable("/var/tmp/muster-layout-");
  const archive = join(directory.path, "layout.tar");
  await promisify(execFile)("tar", ["-cf", archive, "-C", layout, "."]);
  for (const file of [REGISTRY_PROGRAM, archive]) await hosts.put(host, file, "/srv");
  const pushes = Object.entries(names).map(([tag, name]) => pushScript(tag, name));
  await hosts.run(
    host,
    `cd /srv; mkdir layout; tar -xf layout.tar -C layout
    chmod +x docker-registry; echo '${JSON.stringify(REGISTRY)}' >registry.yml
    echo '${MIRRORS}' >/etc/containers/registries.conf.d/mirrors.conf
    systemd-run --quiet --unit=registry /srv/docker-registry serve /srv/registry.yml
    curl -s --retry 30 --retry-delay 1 --retry-all-errors 127.0.0.1:5000/v2/; ${pushes.join("\n")}`,
  );
}
