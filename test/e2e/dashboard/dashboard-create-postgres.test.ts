import { expect, test } from "vitest";

import { auditPage, CHROMIUM, logIn, nextNotice, press, TestBrowser } from "#test/support/clients/browser.ts";
import { ADMIN, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

test.skipIf(CHROMIUM === null)(
  "the form creates a safe PostgreSQL with its disk and extensions",
  async () => {
    await using fleet = await TestFleet.create();
    const [agent] = (await fleet.startCluster(1)) as [AgentProcess];
    await using browser = await TestBrowser.start();
    const page = await browser.open(agent.url);
    await logIn(page, ADMIN);
    await page.getByRole("navigation").getByRole("link", { name: "Databases" }).click();
    await press(page, "Create database");
    await page.getByLabel("Name").fill("shop");
    await page.getByLabel("Engine").selectOption("postgres");
    await page.getByLabel("Disk").fill("1");
    await page.getByLabel("Extensions").fill("pg_trgm, hstore");
    await auditPage(page, "create-postgres");
    await press(page.getByRole("dialog"), "Create database");
    expect(await nextNotice(page)).toBe("The database is ready");
    const { manifest } = (await agent.get("/muster/v1/manifest")).json;
    expect(manifest.databases.shop).toMatchObject({
      engine: "postgres",
      durability: "safe",
      disk: "1G",
      extensions: ["pg_trgm", "hstore"],
    });
  },
);
