import { execFileSync } from "node:child_process";
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import type { InstanceDetail } from "#shared/contract/workloads.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn, terminalOn } from "#test/support/host-shell.ts";
import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { makeOciLayout, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";

// Tests OCI images, and the CLI's commands on their containers. Images from the cluster's registry need the systemd
// service: see test/package/systemd/vms-and-containers.test.ts.

const SKIP_REASON = CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON;
const LONG = { timeout: 60_000, interval: 200 };

describe.skipIf(SKIP_REASON !== null)(SKIP_REASON ?? "OCI images", () => {
  const stack = new AsyncDisposableStack();
  let agents: AgentProcess[];
  let own: AgentProcess;
  let root: string;

  const typed = (script: string) => runShellOn(own, script, root);
  const inside = (script: string) => typed(`muster instances exec shop1 -- sh -c '${script}' </dev/null`);
  const shown = async (name: string) =>
    (await own.get(`/muster/v1/instances/${name}`)).json as unknown as InstanceDetail;
  const hostOf = async (name: string): Promise<AgentProcess> => {
    const { host } = await shown(name);
    return agents.find((agent) => agent.name === host) as AgentProcess;
  };
  const untilPrinted = (name: string, text: string) =>
    vi.waitFor(async () => {
      const log = join((await hostOf(name)).dir, "instances", (await shown(name)).uuid, "output.log");
      expect(await readFile(log, "utf8")).toContain(text);
    }, LONG);

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create());
    ({ root } = fleet);
    const layout = makeOciLayout(root);
    execFileSync("skopeo", ["copy", `oci:${layout}:1`, `docker-archive:${root}/saved.tar:shop:1`]);
    execFileSync("tar", ["-czf", "oci.tgz", "-C", layout, "."], { cwd: root });
    execFileSync("sh", ["-c", "head -c 20000 oci.tgz >truncated.tgz"], { cwd: root });
    const images = [
      { name: "broken", kind: "container", image: join(root, "truncated.tgz") },
      { name: "shop", kind: "container", image: join(root, "oci.tgz") },
      { name: "saved", image: join(root, "saved.tar"), command: ["migrate", "up"] },
    ];
    agents = await Promise.all([1, 2, 3].map(() => fleet.add({ MUSTER_IMAGES: JSON.stringify(images) })));
    [own] = agents as [AgentProcess];
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    await typed(`muster instances create shop1 --image shop --on ${agents[2]?.name}`);
  });
  afterAll(() => stack.disposeAsync());

  test("a container runs as its image says, and a command replaces only CMD", async () => {
    await untilPrinted("shop1", "runs serve as 1000:1001 50 in /opt/shop for live at /srv/app");
    await typed("muster instances create job --image saved --disk 1G");
    await untilPrinted("job", "runs migrate up as 1000:");
    await typed("muster instances stop job");
    await untilPrinted("job", "stopped by QUIT");
  });

  test("layers delete and replace files, and write nothing through links", async () => {
    expect(await inside("ls /deleted 2>&-; ls /old /link; stat -c %F /link")).toBe(
      "/link:\nfile\n\n/old:\nnew\ndirectory\n",
    );
    expect(await readdir(join(root, "outside"))).toEqual([]);
  });

  test("the image's /run and file capabilities are kept, and the container knows its name", async () => {
    expect(await inside("touch /run/shop/lock; cat /etc/private 2>&-; /opt/cat /etc/private")).toBe(
      "secret\n",
    );
    expect(await inside("echo $HOSTNAME $(cat /etc/hostname) $(hostname -f) $(hostname -i)")).toMatch(
      /^shop1 shop1 shop1 10(?:\.\d+){3}\n$/,
    );
  });

  test("exec passes on input, both outputs and the exit code, and has a terminal if the user has", async () => {
    const script = `head -c 3000000 /dev/urandom >sent
      muster instances exec shop1 -- sh -c 'cat; echo warned >&2; exit 7' <sent >got 2>errors || echo $?
      cmp sent got; cat errors; yes | muster instances exec shop1 -- head -n 1
      muster instances exec shop1 -- printf '[%s]' '' 'a b' --tty </dev/null`;
    expect(await typed(script)).toBe("7\nwarned\ny\n[][a b][--tty]");
    await using terminal = terminalOn(own, "stty rows 31 cols 97; muster instances exec shop1 -- sh");
    await terminal.waitForOutput(/\$ /);
    terminal.type("stty size; exit 3\n");
    expect([await terminal.ended, terminal.output]).toEqual([3, expect.stringContaining("31 97")]);
    await expect(typed("muster instances exec job -- true")).rejects.toThrow("not running");
  });

  test("an instance is renamed, modified, exported, imported and reinstalled", async () => {
    await typed(`muster instances rename job task
      muster instances modify task --memory 200M --env OSP_A=1 --env OSP_B=2
      muster instances modify task --unset OSP_A; muster instances start task
      muster instances export task --to ${own.name}
      muster instances import copy --from task`);
    expect(await shown("task")).toMatchObject({ memory_mb: 200, env: { OSP_B: "2" } });
    expect((await shown("task")).env).not.toHaveProperty("OSP_A");
    await untilPrinted("copy", "runs migrate up as 1000:");
    const reinstall = `muster instances reinstall copy --image shop`;
    await expect(typed(reinstall)).rejects.toThrow("use --force");
    await typed(`${reinstall} --force`);
    await untilPrinted("copy", "runs serve as 1000:");
  });

  test("a manifest or a reinstall repairs a container whose image could not be unpacked", async () => {
    const apply = (name: string, image: string) =>
      `echo 'instances: {${name}: {image: ${image}, disks: [1G]}}' | muster apply -f - --force`;
    const repairs = { app: apply("app", "shop"), web: "muster instances reinstall web --image shop --force" };
    for (const [name, repair] of Object.entries(repairs)) {
      await expect(typed(apply(name, "broken"))).rejects.toThrow("desired state");
      await typed(repair);
      await vi.waitFor(async () => expect((await shown(name)).status).toBe("running"), LONG);
    }
  });

  test("a container without disks restarts on another host when its own is lost", async () => {
    const lost = await hostOf("shop1");
    await lost.stop("SIGKILL");
    await vi.waitFor(
      async () => expect([own.name, agents[1]?.name]).toContain((await shown("shop1")).host),
      LONG,
    );
    await untilPrinted("shop1", "runs serve");
  });
});
