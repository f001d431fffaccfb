import { execFile } from "node:child_process";
import { chmod, cp, mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { isOlder } from "#shared/lib/compare-versions.ts";
import { ReleasedAgent, type ReleasedVersion } from "#test/support/fleet/released-agent.ts";

const SERVICE = `[Unit]
Description=muster agent
After=network-online.target

[Service]
Type=notify
NotifyAccess=all
ExecStart=/usr/bin/muster agent
User=muster
WatchdogSec=30
Restart=on-failure
StateDirectory=muster
StateDirectoryMode=0700
RuntimeDirectory=muster

[Install]
WantedBy=multi-user.target
`;

const POSTINST = `#!/bin/sh
set -e
systemd-sysusers muster.conf
systemctl daemon-reload
systemctl enable --now muster.service
`;

/** From 0.3.0 on, the release's own units and scripts are kept in test/package/released/package-VERSION. */
const RELEASED_FILES = {
  "lib/systemd/system": ["muster.service", "muster-privileged.socket", "muster-privileged@.service"],
  DEBIAN: ["postinst"],
};

/** Builds a Debian package of an earlier release, using the current package's file layout. */
export async function packReleased(directory: string, version: ReleasedVersion = "0.1.0"): Promise<string> {
  await using released = await ReleasedAgent.unpack(version);
  const tree = join(directory, "old");
  const lib = join(tree, "usr/lib/muster");
  await cp(released.dir, lib, { recursive: true });
  await cp(process.execPath, join(lib, "node"));
  const program = version === "0.1.0" ? 'main.js "${@:2}"\n' : 'muster.js "$@"\n';
  const files: readonly [string, string, number][] = [
    ["usr/bin/muster", `#!/bin/bash\nexec /usr/lib/muster/node /usr/lib/muster/${program}`, 0o755],
    ["lib/systemd/system/muster.service", SERVICE, 0o644],
    ["usr/lib/sysusers.d/muster.conf", "u muster - - /var/lib/muster\n", 0o644],
    ["DEBIAN/postinst", POSTINST, 0o755],
    [
      "DEBIAN/control",
      `Package: muster\nVersion: ${version}\nArchitecture: amd64\nMaintainer: nobody <nobody@muster.invalid>\nDescription: muster before\n`,
      0o644,
    ],
  ];
  for (const [path, text, mode] of files) {
    const file = join(tree, path);
    await mkdir(join(file, ".."), { recursive: true, mode: 0o755 });
    await writeFile(file, text);
    await chmod(file, mode);
  }
  if (!isOlder(version, "0.3.0"))
    for (const [directory, names] of Object.entries(RELEASED_FILES))
      for (const name of names) {
        const source = new URL(`../released/package-${version}/${name}`, import.meta.url);
        await writeFile(join(tree, directory, name), await readFile(source));
      }
  await chmod(lib, 0o755);
  const deb = join(directory, `muster_${version}_amd64.deb`);
  await promisify(execFile)("dpkg-deb", ["--root-owner-group", "-Znone", "--build", tree, deb]);
  return deb;
}
