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
import { untilAlive } from "./wait-for-members.ts";

// Tests how a container's process starts, stops and moves under the installed package.

const deb = uncompressedPackage();
const HOSTS = ["h1", "h2"] as const;
const LONG = { timeout: 90_000, interval: 500 };
/** The image stops on SIGQUIT. This container then works on for that many seconds. */
const worker = (seconds: number) => ({
  image: "shop",
  entrypoint: [
    "sh",
    "-c",
    `trap 'sleep ${seconds}; echo finished; exit' QUIT; echo working; sleep 9999 & wait`,
  ],
});

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)(
  "a container's process",
  () => {
    let hosts: SystemdHosts;
    const run = async (script: string, host = "h1"): Promise<string> =>
      (await hosts.run(host, script)).trim();
    const apply = (manifest: object): Promise<string> =>
      run(`cat >/srv/m.json <<'END'\n${JSON.stringify(manifest)}\nEND\nmuster apply -f /srv/m.json 2>&1`);
    const untilLogged = (name: string, text: string) =>
      expect.poll(() => run(`muster logs ${name}`), LONG).toContain(text);
    const journalOf = (host: string) => run("journalctl --output=cat -u 'muster-instance-*'", host);

    beforeAll(async () => {
      await using directory = await mkdtempDisposable(join(tmpdir(), "muster-processes-"));
      makeOciLayout(directory.path);
      execFileSync("skopeo", ["copy", "--quiet", "oci:layout:1", "oci-archive:shop.tar"], {
        cwd: directory.path,
      });
      hosts = await SystemdHosts.boot(HOSTS.length);
      await Promise.all(
        HOSTS.map(async (host) => {
          for (const file of [deb, join(directory.path, "shop.tar")]) await hosts.put(host, file, "/srv");
          await run(
            `mkdir -p /etc/muster /var/log/journal; touch /etc/muster/allow-{containers,images}; ${ADD_LOOP_DEVICES}
          journalctl --flush; apt-get install -y /srv/${basename(deb)}`,
            host,
          );
        }),
      );
      const [, joining = ""] = /^sudo (muster join .*)$/m.exec(await run("muster up")) ?? [];
      await run(joining, "h2");
      await untilAlive(hosts, HOSTS.length);
      await run("muster images add shop --kind container --file /srv/shop.tar");
    });
    afterAll(() => hosts?.[Symbol.asyncDispose]());

    test("entrypoint, user and env_file override the image", async () => {
      await run(String.raw`printf 'MODE="from file"\r\nPORT=3000\r\n' >/srv/shop.env`);
      const own = {
        image: "shop",
        host: "h1",
        entrypoint: "shop 'a b'",
        user: "7:staff",
        env_file: "shop.env",
      };
      expect(await apply({ instances: { own: { ...own, volumes: { "/data": "1G" } } } })).toContain(
        "line 2 of shop.env is ignored",
      );
      await untilLogged("own", "runs a b as 7:50 in /opt/shop for from file at /");
      expect(await run("muster instances exec own -- stat -c %u:%g /data </dev/null")).toBe("7:50");
      await expect(apply({ instances: { own: { ...own, user: "ghost" } } })).rejects.toThrow(
        "runs as the user ghost, which it does not define",
      );
      await run("muster instances delete own --yes");
    });

    test("a kill after the stop timeout shows in the command, the instance's log and the agent's", async () => {
      const slow = { ...worker(999), host: "h1", stop_timeout_s: 2 };
      await apply({ instances: { slow } });
      await untilLogged("slow", "working");
      const killed = "slow was killed, because it did not stop within 2 s";
      expect(await apply({ instances: { slow: { ...slow, env: { A: "b" } } } })).toContain(
        `warning: ${killed}`,
      );
      await untilLogged("slow", `muster: ${killed}`);
      expect(await run("journalctl -u muster")).toContain("killed an instance that did not stop in time");
      await run("muster instances delete slow --yes");
    });

    test("the memory limit holds with or without the memory controller, and the kill names the remedy", async () => {
      const entrypoint = ["sh", "-c", "held=$(yes | head -c 200000000); sleep 9999; echo $held"];
      await apply({ instances: { greedy: { image: "shop", host: "h1", entrypoint } } });
      await expect
        .poll(() => run("muster instances show greedy"), LONG)
        .toContain("killed for exceeding the memory limit of 128 MiB; raise its `memory`");
      await run("muster instances delete greedy --yes");
    });

    test("a move unpacks the image first, and gives more time than a lease lasts", async () => {
      await apply({ instances: { mover: { ...worker(25), host: "h1", stop_timeout_s: 60 } } });
      await untilLogged("mover", "working");
      const moving = run("muster instances move mover --to h2");
      await expect.poll(() => run("muster instances show mover"), LONG).toContain("stopping");
      expect(await run("ls /var/lib/muster/container-images/*/image.ext4", "h2")).not.toBe("");
      await moving;
      expect(await journalOf("h1")).toContain("finished");
    });

    test("a reboot waits for it too, and starts it again", async () => {
      await untilLogged("mover", "working");
      await hosts.reboot("h2");
      expect(await journalOf("h2")).toContain("finished");
      await expect.poll(() => run("muster instances show mover"), LONG).toContain("running");
    });
  },
);
