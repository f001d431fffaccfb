import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { packReleased } from "./old-package.ts";
import { uncompressedPackage } from "./package-setup.ts";

// When resource limits are available, 0.2.0 runs instances in cgroups below its service's cgroup. systemd cannot start
// the agent there while an instance runs, so the upgrade must move them. The test hosts lack resource controllers, so
// the test creates the cgroup itself.

const deb = uncompressedPackage();
const SETTINGS = JSON.stringify({ systems: [{ name: "clock", command: ["/bin/sleep", "1000000"] }] });
const CREATE = JSON.stringify({
  __version__: 1,
  mode: "create",
  name: "clock1",
  os: "clock",
  beparams: { memory: "128M" },
  disk_template: "diskless",
  disks: [],
  nics: [{}],
});
const GROUP = "/sys/fs/cgroup/system.slice/muster.service/muster-instances/clock1";

describe.skipIf(deb === "")("an instance in the 0.2.0 service's cgroup", () => {
  let hosts: SystemdHosts;
  beforeAll(async () => {
    await using dir = await mkdtempDisposable(join(tmpdir(), "muster-old-"));
    const old = await packReleased(dir.path, "0.2.0");
    hosts = await SystemdHosts.boot(1);
    for (const file of [old, deb]) await hosts.put("h1", file, "/srv");
    await hosts.run(
      "h1",
      `mkdir -p /etc/muster /etc/systemd/system/muster.service.d
       echo '${SETTINGS}' > /etc/muster/muster.json
       printf '[Service]\\nDelegate=yes\\nKillMode=process\\nProtectKernelTunables=yes\\n' > /etc/systemd/system/muster.service.d/local.conf
       apt-get install -y /srv/${basename(old)}
       muster up
       curl -s --unix-socket /run/muster/muster.sock http://muster/2/instances -H 'content-type: application/json' -d '${CREATE}'
       until pgrep --exact sleep; do sleep 0.1; done
       mkdir -p ${GROUP}
       sleep=$(pgrep --exact sleep)
       for pid in $sleep $(ps -o ppid= -p $sleep); do echo $pid > ${GROUP}/cgroup.procs; done`,
    );
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("keeps running through the upgrade and moves to its own scope", async () => {
    const output = await hosts.run(
      "h1",
      `before=$(pgrep --exact sleep)
       apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(deb)} >&2
       until muster instances | grep -E '^clock1 +running '; do sleep 0.1; done
       [ "$(pgrep --exact sleep)" = "$before" ]
       [ ! -e ${GROUP} ]
       cat /proc/$before/cgroup`,
    );
    expect(output).toMatch(/^0::\/system\.slice\/muster-former-.*\.scope$/m);
  });
});
