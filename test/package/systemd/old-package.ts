import { execFile } from "node:child_process";
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { ROOT, uncompressedPackage } from "./package-setup.ts";

const COMMITS = { "0.3.0": "663d9656", "0.5.0": "97e6f39b", "0.6.0": "82a79290" } as const;

/** Fills `$tree` with a release's agent, units and postinst. The drop-ins are those of the current package. */
const ASSEMBLE = `
  cd "$tree"
  mkdir -p usr/bin usr/lib/muster usr/lib/sysusers.d lib/systemd/system
  cp -r "$agent/." "$node" usr/lib/muster
  released() { git -C "$root" show "$commit:$1" >"$2"; }
  for unit in muster.service muster-privileged.socket muster-privileged@.service; do
    released "systemd/$unit" "lib/systemd/system/$unit"
  done
  released systemd/muster.sysusers usr/lib/sysusers.d/muster.conf
  released packaging/deb/muster usr/bin/muster
  released packaging/deb/postinst DEBIAN/postinst
  chmod 755 usr/bin/muster DEBIAN/postinst
  if [ "$version" = 0.6.0 ]; then
    dpkg-deb --fsys-tarfile "$current" | tar -x --wildcards './lib/systemd/system/*.d' './lib/systemd/system/*.target'
  fi
  mkdir -p etc/muster
  chmod -R go+rX .
  dpkg-deb --root-owner-group -Znone --build . "$deb"`;

/** Builds a Debian package of an earlier release. The agents before 0.6.0 are built from the repository's history. */
export async function packReleased(
  directory: string,
  version: keyof typeof COMMITS = "0.6.0",
): Promise<string> {
  const commit = COMMITS[version];
  await using agent = await (version === "0.6.0" ? ReleasedAgent.unpack(version) : Bundle.ofCommit(commit));
  const [tree, deb] = [join(directory, version), join(directory, `muster_${version}_amd64.deb`)];
  await mkdir(join(tree, "DEBIAN"), { recursive: true });
  await writeFile(
    join(tree, "DEBIAN/control"),
    `Package: muster\nVersion: ${version}\nArchitecture: amd64\nMaintainer: nobody <nobody@muster.invalid>\nDescription: muster before\n`,
  );
  const paths = { tree, deb, root: ROOT, agent: agent.dir, node: process.execPath };
  const env = { ...process.env, ...paths, commit, version, current: uncompressedPackage() };
  await promisify(execFile)("bash", ["-euo", "pipefail", "-c", ASSEMBLE], { env });
  return deb;
}
