import { execFile } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { expect, test } from "vitest";

import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { AUTH, formCluster, TestFleet } from "#test/support/fleet/agent-processes.ts";

// A standalone program with a site and a command as its health check, behind a real HAProxy. Port 443 needs root.

const LONG = { timeout: 60_000, interval: 200 };
const SITE = "shop.example.com";
const exec = promisify(execFile);

test.runIf(process.getuid?.() === 0)(
  "a standalone instance's site gets requests only while its check passes",
  { timeout: 240_000 },
  async () => {
    await using fleet = await TestFleet.create({ env: { MUSTER_TRIAL: "on" } });
    const agent = await fleet.add();
    await agent.start();
    await formCluster([agent]);
    const run = async (line: string): Promise<string> => {
      const { out, err } = await new MusterCommand(agent).run(...line.split(" "));
      return out + err;
    };
    const [pem, file, sick] = [
      join(fleet.root, "site.pem"),
      join(fleet.root, "cluster.json"),
      join(fleet.root, "sick"),
    ];
    const request = `req -x509 -newkey rsa:2048 -nodes -subj /CN=${SITE} -addext subjectAltName=DNS:${SITE}`;
    await exec("sh", ["-c", `openssl ${request} -keyout - >${pem}`]);
    await run(`secrets set pem --file ${pem}`);
    // The start takes longer than the load balancer retries a connection.
    const images = {
      site: { command: ["/bin/sh", "-c", "sleep 4; exec /usr/bin/python3 -m http.server $PORT"] },
    };
    await writeFile(file, JSON.stringify({ images }));
    await run(`apply -f ${file} --yes`);
    const statusOfSite = async (): Promise<string> => {
      const options = `-s -o /dev/null -w %{http_code} --cacert ${pem} --resolve ${SITE}:443:${agent.address}`;
      const reply = await exec("curl", [...options.split(" "), `https://${SITE}`]).catch(() => null);
      return reply?.stdout ?? "no response";
    };

    const https = { host: SITE, certificate: { secret: "pem" } };
    const health = { command: `! cat ${sick}`, interval_s: 1, retries: 1 };
    const create = (body: object) => agent.post("/muster/v1/instances", { image: "site", ...body });
    expect((await create({ name: "shop", https: { ...https, host: "blog.example.com" } })).status).toBe(400);
    expect((await create({ name: "shop", https, health })).status).toBe(202);
    await expect.poll(statusOfSite, LONG).toBe("200");
    expect((await create({ name: "other", https })).text).toContain("instance shop already serves");
    expect(await run("secrets remove pem --yes")).toContain("shop");

    await writeFile(sick, "no database");
    await expect.poll(statusOfSite, LONG).toBe("503");
    await expect
      .poll(() => run("status"), LONG)
      .toMatch(/fails its health check: exit code 1: no\s+database/);
    expect(await run("instances show shop")).toMatch(/unhealthy.*https +shop\.example\.com/s);
    await writeFile(
      file,
      JSON.stringify({ instances: { shop: { image: "site", https, health, tags: ["a"] } } }),
    );
    const failure = await run(`apply -f ${file} --yes`);
    expect(failure).toContain("cannot make shop ready: its health check fails");
    expect(failure).toMatch(/The last output of shop|shop has printed nothing/);

    const patch = (body: object) =>
      agent.call("/muster/v1/instances/shop", { method: "PATCH", body, auth: AUTH });
    expect((await patch({ health: "/" })).status).toBeLessThan(300);
    await expect.poll(statusOfSite, LONG).toBe("200");
    const restart = { isDone: false };
    const restarted = run("instances restart shop").finally(() => (restart.isDone = true));
    const statuses = new Set<string>();
    while (!restart.isDone) statuses.add(await statusOfSite());
    expect(await restarted).toContain("restarted instance shop");
    expect([...statuses.add(await statusOfSite())]).toEqual(["200"]);
    await expect.poll(async () => (await patch({ health: {} })).status, LONG).toBeLessThan(300);
    await expect.poll(() => run("instances show shop"), LONG).not.toContain("health check");
    await run("instances delete shop --yes");
    await expect.poll(statusOfSite, LONG).toBe("no response");
  },
);
