import { execFileSync } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { makeOciLayout, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Tests the output of containers through releases, where the journal has it.

const deb = uncompressedPackage();
/** A working release prints more lines than `apply` shows. */
const PROGRAM = `
[ "$VERSION" != broken ] || { echo "the setting TEAPOT is missing"; echo "giving up"; exit 3; }
trap 'echo "stopping $VERSION"; exit' TERM
for n in $(seq 30); do echo "$VERSION $n"; done
while :; do sleep 0.1; done 2>/dev/null`;

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)(
  "the output of containers",
  () => {
    let hosts: SystemdHosts;
    const run = (script: string): Promise<string> => hosts.run("h1", script);

    function release(name: string, version: string, fields = {}): Promise<string> {
      const update = { min_healthy_s: version === "broken" ? 5 : 0 };
      const group = {
        image: "app",
        command: ["sh", "-c", PROGRAM],
        env: { VERSION: version },
        update,
        ...fields,
      };
      const manifest = JSON.stringify({ scaling_groups: { [name]: group } });
      return run(
        `cat >/srv/m.json <<'END'\n${manifest}\nEND\nmuster apply -f /srv/m.json 2>&1 || echo failed`,
      );
    }

    beforeAll(async () => {
      await using directory = await mkdtempDisposable(join(tmpdir(), "muster-output-"));
      makeOciLayout(directory.path);
      const script = `umoci config --image layout:1 --clear=config.entrypoint --config.stopsignal SIGTERM --tag app
      skopeo copy --quiet oci:layout:app oci-archive:app.tar`;
      execFileSync("sh", ["-ec", script], { cwd: directory.path });
      hosts = await SystemdHosts.boot(1);
      for (const file of [deb, join(directory.path, "app.tar")]) await hosts.put("h1", file, "/srv");
      await run(`mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}
      ${ADD_LOOP_DEVICES}
      apt-get install -y /srv/${basename(deb)}; muster up; muster images add app --kind container --file /srv/app.tar`);
    });
    afterAll(() => hosts?.[Symbol.asyncDispose]());

    test("is followed through a release, and kept when the journal has lost it", async () => {
      await release("web", "one");
      await run(
        "systemd-run --quiet --unit follow -p StandardOutput=file:/srv/followed muster logs web -f -n 1",
      );
      const followed = async () =>
        (await run("cat /srv/followed")).replaceAll(" (removed)", "").trim().split("\n");
      await expect.poll(followed, { timeout: 30_000 }).toEqual(["web-1 | one 30"]);
      await release("web", "two");
      const started = Array.from({ length: 30 }, (_, n) => `web-2 | two ${n + 1}`);
      await expect
        .poll(async () => (await followed()).toSorted(), { timeout: 30_000 })
        .toEqual(["web-1 | one 30", "web-1 | stopping one", ...started].toSorted());
      await run("systemctl stop follow; journalctl --rotate; sleep 2; journalctl --vacuum-time=1s");
      expect(await run("muster logs web-1 -n 2 2>/dev/null")).toBe("one 30\nstopping one\n");
    });

    test("explains a failed release although the instance, which has a volume, runs the former one again", async () => {
      const volumes = { volumes: { "/data": "64M" } };
      await release("blog", "one", volumes);
      const output = await release("blog", "broken", volumes);
      expect(output).toMatch(/^ {2}the setting TEAPOT is missing$[^]*^failed$/m);
      expect(await run("muster logs blog -n 100")).toMatch(/TEAPOT[^]*one 30\n$/);
    });
  },
);
