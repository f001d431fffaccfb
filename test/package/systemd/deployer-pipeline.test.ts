import { execFile } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { isActiveRun } from "#shared/lib/run-status.ts";
import type { TaskView } from "#shared/contract/tasks.ts";
import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { debianImages, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";
import { blocksIn, readPage } from "#test/support/manual/doc-commands.ts";

import { joinsIn, until } from "./bucket.ts";
import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { serveImages } from "./image-registry.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// A team's work with only a deployer's token, from a host that is on the public network alone. That host also has the
// container registry, which the cluster cannot reach. h3 runs containers with crun, and the others with runc.

const deb = uncompressedPackage();
const SHOP = new URL("../../support/instances/shop.py", import.meta.url).pathname;
const TAGS = ["1", "2", "3", "crashing"];
const [TASK = ""] = blocksIn(readPage("TASKS"), "yaml");
const MANIFEST = `${TASK.replace("{ database: shop } }", "{ database: shop }, REDIS_URL: redis://unused }")}
databases:
  shop: { engine: postgres, memory: 256M, disk: 1G }
images:
  idle: { command: [sleep, infinity] }
scaling_groups:
  program: { image: idle, size: 0 }
  web:
    <<: *shop
    size: 2
    port: 8080
    container_port: 8000
    health: /health
    before_release: [shop, migrate]
    update: { min_healthy_s: 2 }`;
const AS_DEPLOYER =
  "export MUSTER_CA=ca.pem MUSTER_LOGIN_TOKEN_FILE=ci.token MUSTER_URL=https://203.0.113.2:9443";
const MINUTE = 60_000;
const LONG = { timeout: MINUTE, interval: 1000 };

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)(
  "a deployer outside the cluster",
  { timeout: 1_200_000 },
  () => {
    let hosts: SystemdHosts;
    const on = async (host: string, script: string) => (await hosts.run(host, `cd /srv; ${script}`)).trim();
    const deployer = (script: string) => on("outside", `${AS_DEPLOYER}; ${script}`);
    const release = (tag: string) =>
      deployer(`sed -i 's/shop:[a-z0-9]*$/shop:${tag}/' shop.yaml; muster apply -f shop.yaml`);
    const served = () => on("outside", "curl -sS -m 30 203.0.113.3:8080");
    const save = (host: string, file: string, text: string) => on(host, `cat >${file} <<'END'\n${text}\nEND`);

    async function serveShop(): Promise<void> {
      await using directory = await mkdtempDisposable("/var/tmp/muster-pipeline-");
      const script = `skopeo copy --quiet oci:${await debianImages()}:python oci:layout:python
        umoci insert --image layout:python ${SHOP} /usr/local/bin/shop
        umoci config --image layout:python --config.user nobody --config.cmd shop --config.cmd serve \\
          --config.entrypoint env --config.entrypoint BY=entrypoint --config.workingdir /srv
        for tag in ${TAGS.join(" ")}; do echo $tag >release; umoci insert --image layout:python --tag $tag release /release; done`;
      await promisify(execFile)("sh", ["-ec", script], { cwd: directory.path });
      const names = Object.fromEntries(TAGS.map((tag) => [tag, `shop:${tag}`]));
      await serveImages(hosts, join(directory.path, "layout"), names, "outside");
    }

    beforeAll(async () => {
      hosts = await SystemdHosts.boot(NAMES.length, undefined, { hasPublicNetwork: true });
      const install = async (host: string): Promise<void> => {
        await hosts.put(host, deb, "/srv");
        await on(
          host,
          `${ADD_LOOP_DEVICES}; ${host === "h3" ? 'rm "$(which runc)"' : ""}
          apt-get install -y ./${basename(deb)}; touch /etc/muster/allow-{containers,images}`,
        );
      };
      await Promise.all([serveShop(), ...[...NAMES, "outside"].map(install)]);
      await on("outside", "systemctl disable --now muster");
      const joins = joinsIn(await on("h1", "muster up --address 10.88.0.1"));
      for (const [index, line] of joins.entries()) await on(`h${index + 2}`, line);
      await untilAlive(hosts, NAMES.length);
      await save("outside", "ca.pem", await on("h1", "muster ca"));
      await save("outside", "shop.yaml", MANIFEST);
      // The administrator applies the file once, with a token that does not stay on the host.
      const token = (user: string, role: string) =>
        on(
          "h1",
          `muster users create ${user} --role ${role} >/dev/null; muster users tokens create ${user} --note test`,
        );
      await save("outside", "ci.token", await token("ann", "admin"));
      await release("1");
      await save(
        "outside",
        "ci.token",
        await token("ci", "deployer --scaling-groups web,program --tasks invoices"),
      );
    }, 1_800_000);
    afterAll(() => hosts?.[Symbol.asyncDispose]());

    test("releases, finds why a release broke, and rolls back two releases", async () => {
      for (const tag of ["2", "3"]) await release(tag);
      expect(await served()).toContain("release 3,");
      await expect(release("crashing")).rejects.toThrow("the setting TEAPOT is missing");
      expect(await served()).toContain("release 3,");
      await deployer(until(`[ "$(muster instances | grep -c '^web-')" = 2 ]`));
      expect(await deployer("muster logs web")).toContain("the setting TEAPOT is missing");
      expect(await deployer("muster scaling-groups releases web")).toMatch(/^4 .* ci .*failed/m);
      await deployer("muster scaling-groups rollback web --to 1");
      expect(await served()).toContain("release 1,");
      expect(await deployer("muster run invoices")).toMatch(/ has sent the invoices of release 3$/);
    });

    test("can neither read nor change the database", async () => {
      await expect(deployer("muster databases show shop")).rejects.toThrow("deployer");
      const larger = "sed 's/memory: 256M, disk/memory: 300M, disk/' shop.yaml >larger.yaml";
      await expect(deployer(`${larger}; muster apply -f larger.yaml`)).rejects.toThrow("database shop");
    });

    test.each(["h1", "h3"])("runs a command in the current release, on %s", async (host) => {
      const assign = (group: string) => {
        const others = NAMES.flatMap((one) => (one === host ? [] : `${one}: { group: ${group} }`));
        const manifest = `{ groups: { closed: { alloc_policy: unallocable } }, hosts: { ${others.join(", ")} } }`;
        return on("h1", `echo '${manifest}' | muster apply -f - --force`);
      };
      await assign("closed");
      try {
        const probe = `'cat /release -; echo $BY $(id -un) $PWD \${DATABASE_URL%%:*}; exit 7'`;
        expect(await deployer(`echo piped | muster run web -- sh -c ${probe} || echo $?`)).toMatch(
          /^1\npiped\nentrypoint nobody \/srv postgres(?:ql)?\n7$/,
        );
        const typed = `stty rows 31 cols 97; muster run web -- sh -c 'stty size; echo \\$TERM; exit 3'`;
        expect(await deployer(`sleep 15 | script -qec "${typed}" /dev/null || echo $?`)).toMatch(
          /31 97\s+xterm\s+3$/,
        );
        await deployer(until("! muster instances | grep -q web-run"));
      } finally {
        await assign("default");
      }
    });

    test("runs a command in a program's sandbox", async () => {
      const typed = `stty rows 31 cols 97; muster run program -- sh -c 'stty size </dev/tty; id -u; exit 3'`;
      expect(await deployer(`sleep 15 | script -qec "${typed}" /dev/null || echo $?`)).toMatch(
        /31 97\s+[1-9]\d+\s+3$/,
      );
    });

    test("a task that is due every minute runs ten times in ten minutes, while the leader is killed twice", async () => {
      const untilMs = (ms: number) => sleep(Math.max(0, ms - Date.now()));
      const leader = async () => (await on("h1", "muster members")).match(/^(h\d).* leader /m)?.[1] ?? "";
      const runs = async () =>
        (JSON.parse(await deployer("muster tasks show invoices --json")) as TaskView).runs;
      await deployer(`sed -i 's/0 3 \\* \\* \\*/* * * * */' shop.yaml`);
      await release("3");
      const first =
        (JSON.parse(await deployer("muster tasks show invoices --json")) as TaskView).next_ms ?? 0;

      const killed = await leader();
      await untilMs(first + 2 * MINUTE);
      await on(killed, "systemctl kill --kill-who=main --signal=KILL muster");
      await untilMs(first + 5 * MINUTE - 20_000);
      const lost = await leader();
      await untilMs(first + 5 * MINUTE - 3000);
      await hosts.cutPower([lost], () => untilMs(first + 6.5 * MINUTE));
      await untilMs(first + 9 * MINUTE);
      // An eleventh run would evict the first.
      await expect.poll(async () => (await runs())[0]?.due_ms, LONG).toBe(first + 9 * MINUTE);
      await deployer(`sed 's/schedule: "[^"]*", //' shop.yaml >paused.yaml; muster apply -f paused.yaml`);
      await expect.poll(async () => (await runs()).some(isActiveRun), LONG).toBe(false);

      const expected = Array.from({ length: 10 }, (_, n) => [first + n * MINUTE, "succeeded"]);
      const all = (await runs()).toReversed();
      expect(all.map(({ due_ms, status }) => [due_ms, status])).toEqual(expected);
      const logs = await Promise.all(
        all.map(({ number }) => deployer(`muster tasks logs invoices --run ${number}`)),
      );
      expect(new Set(logs.filter((log) => log.includes("has sent the invoices"))).size).toBe(10);
      const ownRuns = logs.map((log) => `'${log.split(" ")[0]}'`).join();
      const query = `select count(*) from invoice_runs where name in (${ownRuns})`;
      const url = `"$(muster databases show shop --json | grep -om 1 'postgres[a-z]*://[^"]*')"`;
      expect(await on("h1", `psql ${url} -Atc "${query}"`)).toBe("10");
      process.stderr.write(
        `${await deployer("muster tasks show invoices")}\nkilled ${killed}, then ${lost}\n`,
      );
    });
  },
);
