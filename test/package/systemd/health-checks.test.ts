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

// Tests health checks by command under the installed package. h1 has runc, and h2 has crun.

const deb = uncompressedPackage();
const HOSTS = ["h1", "h2"] as const;
const QUICK = { interval_s: 1, timeout_s: 2, retries: 1 };
/** Writes the output of `docker save` for an image with a HEALTHCHECK, which no tool here can build. */
const DOCKER_ARCHIVE = String.raw`
  skopeo copy --quiet oci:layout:1 docker-archive:plain.tar; mkdir saved; tar -xf plain.tar -C saved
  python3 - <<'END'
import json
path = "saved/" + json.load(open("saved/manifest.json"))[0]["Config"]
image = json.load(open(path))
image["config"]["Healthcheck"] = {"Test": ["CMD-SHELL", "! cat /run/sick"], "Interval": 10**9, "Retries": 1}
json.dump(image, open(path, "w"))
END
  umoci config --image layout:1 --clear=config.entrypoint --config.stopsignal SIGTERM --tag bare
  skopeo copy --quiet oci:layout:bare oci-archive:bare.tar
  cd saved; tar -cf ../checked.tar *`;
/** Prints what a process is, and where it runs. */
const IDENTITY = String.raw`id; pwd; echo $MODE $TOKEN; cat /proc/self/cgroup; grep -E 'Seccomp:|NoNewPrivs|CapEff|CapBnd' /proc/self/status
  ulimit -n; for kind in mnt net pid user ipc; do readlink /proc/self/ns/$kind; done`;
/** Does what the file `mode` says. A hung check has processes that ignore signals, leave its session or drop its variables. */
const CHECK = String.raw`case $(cat $DIR/mode) in
  hang) trap '' HUP TERM; (setsid sleep 7001 &); env -i sleep 7001;;
  fail) sleep 7001 >/dev/null 2>&1 & printf 'no "\033[31m%s\n' $TOKEN; exit 3;;
  *) (${IDENTITY}) >$DIR/check; diff $DIR/own $DIR/check;;
esac`;

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)("health checks", () => {
  let hosts: SystemdHosts;
  const run = async (script: string, host = "h1"): Promise<string> => (await hosts.run(host, script)).trim();
  const apply = (manifest: object): Promise<string> =>
    run(`cat >/srv/m.json <<'END'\n${JSON.stringify(manifest)}\nEND\nmuster apply -f /srv/m.json`);
  const inside = (name: string, script: string) =>
    run(`muster instances exec ${name} -- sh -c '${script}' </dev/null`);
  const sees = (script: string, host = "h1") =>
    expect.poll(() => run(`(${script}) 2>&1 || true`, host), { timeout: 60_000, interval: 500 });

  beforeAll(async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-health-"));
    makeOciLayout(directory.path);
    execFileSync("sh", ["-ec", DOCKER_ARCHIVE], { cwd: directory.path });
    hosts = await SystemdHosts.boot(HOSTS.length);
    await Promise.all(
      HOSTS.map(async (host) => {
        for (const file of [deb, join(directory.path, "checked.tar"), join(directory.path, "bare.tar")])
          await hosts.put(host, file, "/srv");
        await run(
          `mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}
           ${ADD_LOOP_DEVICES}
           ${host === "h2" ? "dpkg --remove runc" : ""}
           apt-get install -y /srv/${basename(deb)}`,
          host,
        );
      }),
    );
    const [, joining = ""] = /^sudo (muster join .*)$/m.exec(await run("muster up")) ?? [];
    await run(joining, "h2");
    await untilAlive(hosts, HOSTS.length);
    await run(`echo -n s3cret-token | muster secrets set token
      for name in checked bare; do muster images add $name --kind container --file /srv/$name.tar; done
      printf '#!/bin/sh\\ncp /srv/checked.tar $3\\n' >/srv/docker; chmod +x /srv/docker
      PATH=/srv:$PATH muster images add pulled --file docker-daemon:checked`);
    await apply({ images: { shell: { command: ["sleep", "99999"] } } });
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test.each([
    ["runc", "h1", "bare", "/run"],
    ["crun", "h2", "bare", "/run"],
    ["program", "h1", "shell", "/tmp"],
  ])("a command runs like its instance, and a hung one is killed: %s", async (name, host, image, DIR) => {
    const command = ["sh", "-c", `(${IDENTITY}) >$DIR/own; echo pass >$DIR/mode; exec sleep 99999`];
    const instance = { image, host, command, env: { DIR, TOKEN: { secret: "token" } } };
    await apply({ instances: { [name]: instance } });
    const [PID, LEFT] = ["pgrep -f '^sleep 99999'", "pgrep -cf '^sleep 7001'"];
    await sees(PID, host).toMatch(/^\d+$/);
    const pid = await run(PID, host);
    const setMode = (mode: string) =>
      run(`echo ${mode} | dd conv=nocreat of=/proc/${pid}/root${DIR}/mode`, host);
    await apply({ instances: { [name]: { ...instance, health: { command: CHECK, ...QUICK } } } });

    await setMode("hang");
    await sees("muster status").toContain(`Instance ${name} on ${host} fails its health check: timed out`);
    expect(Number(await run(`${LEFT} || true`, host))).toBeLessThanOrEqual(2);
    await setMode("fail");
    await sees(`muster instances show ${name}`).toMatch(/unhealthy\n.*exit code 3: no "\S+\n/);
    expect(await run(`muster instances show ${name}; muster status || true`)).not.toContain("s3cret");
    await setMode("pass");
    await sees(`muster instances show ${name}`).toMatch(/status +running/);
    expect([await run(PID, host), await run(`${LEFT} || true`, host)]).toEqual([pid, "0"]);
    await run(`muster instances delete ${name} --yes`);
  });

  test.each([
    ["checked", "h1"],
    ["pulled", "h2"],
  ])("the HEALTHCHECK of the image %s is used on request", async (image, host) => {
    await apply({ instances: { [image]: { image, host } } });
    await inside(image, "echo no database >/run/sick");
    expect(await run(`muster instances show ${image}`)).toMatch(/status +running/);
    await inside(image, "rm /run/sick");
    await apply({ instances: { [image]: { image, host, health: { image: true } } } });
    await inside(image, "echo no database >/run/sick");
    await sees(`muster instances show ${image}`).toContain("exit code 1: no database");
    await run(`muster instances delete ${image} --yes`);
  });

  test("a group of Redis servers is checked with redis-cli, and waits while all fail", async () => {
    const cache = {
      image: "shell",
      size: 2,
      command: ["redis-server", "--port", "${PORT}", "--save", ""],
      health: { command: ["redis-cli", "-e", "-p", "${PORT}", "ping"], ...QUICK },
    };
    await apply({ scaling_groups: { cache } });
    const forAll = (words: string) =>
      Promise.all(
        HOSTS.map((host) =>
          run(
            `for port in $(pgrep -a redis-server | grep -o '1[5-9][0-9]*$'); do redis-cli -p $port ${words}; done`,
            host,
          ),
        ),
      );
    await forAll("config set requirepass other");
    await sees("muster status").toMatch(/NOAUTH.*waits instead of\s+replacing/s);
    await forAll("-a other config set requirepass ''");
    await sees("muster scaling-groups show cache").toMatch(
      /2 of 2 running.*cache-1 +running.*cache-2 +running/s,
    );
  });
});
