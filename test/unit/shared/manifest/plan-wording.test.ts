import { expect, test } from "vitest";

import { clusterWith, plan } from "#test/support/instances/planned-clusters.ts";

const planChange = (section: string, before: object, after: object) =>
  plan(clusterWith({ [section]: { web: before } }), { [section]: { web: after } });
const BOX = { image: "box", memory: "256M" };

test.each([
  [
    { volumes: { "/data": "1G" }, port: 8080 },
    /web is down .* requests wait for up to 60 s\. Its only instance .* volumes/,
  ],
  [{}, /Its only instance stops before the new one starts, because `update.surge` is off/],
  [{ size: 2, update: { surge: false, batch: 2 } }, /all its instances stop/],
  [{ port: 8080 }, null],
  [{ size: 2, volumes: { "/data": "1G" } }, null],
  [{ size: 0 }, null],
])("the release of a group with %j has the downtime %s", (fields, downtime) => {
  const web = { ...BOX, ...fields };
  const { losses } = planChange("scaling_groups", web, { ...web, env: { A: "b" } });
  expect([...losses.keys()].filter((text) => text.startsWith("Downtime"))).toEqual(
    downtime === null ? [] : [expect.stringMatching(downtime)],
  );
});

test("a standalone instance is down during its release", () => {
  const { losses } = planChange("instances", BOX, { ...BOX, env: { A: "b" } });
  expect([...losses.keys()]).toEqual(["Instance web is down while it restarts."]);
});

const OPTIONAL = {
  memory: "256M",
  container_port: 3306,
  command: ["work"],
  entrypoint: ["sh"],
  user: "app",
  stop_timeout_s: 30,
  vcpus: 2,
  auto_balance: false,
  tags: ["a"],
};

test.each([
  ["instances", OPTIONAL],
  ["scaling_groups", { ...OPTIONAL, min: 1, max: 4, timeout_s: 60, exclusive: true }],
])("each field that is added to or removed from %s is shown so", (section, fields) => {
  const entries = Object.entries(fields);
  const removal = planChange(section, { ...BOX, ...fields }, { image: "box" }).changes[0]?.fields;
  expect(new Set(removal)).toEqual(new Set(entries.map(([field, from]) => ({ field, from, to: null }))));
  const addition = planChange(section, BOX, { ...BOX, container_port: 80 }).changes[0]?.fields;
  expect(addition).toEqual([{ field: "container_port", from: null, to: 80 }]);
});

test.each(["instances", "scaling_groups"])(
  "the plan names the %s that get the default memory limit",
  (section) => {
    const note = expect.stringMatching(/^The default memory limit of 128M applies to web\. .*`memory`/);
    const unsized = { image: "box" };
    expect(plan(clusterWith(), { [section]: { web: unsized, db: BOX } }).notes).toEqual([note]);
    expect(planChange(section, BOX, unsized).notes).toEqual([note]);
    expect(planChange(section, unsized, { ...unsized, tags: ["a"] }).notes).toEqual([]);
  },
);

test.each(["instances", "scaling_groups"])("the API refuses an env_file in %s", (section) => {
  expect(() => clusterWith({ [section]: { web: { ...BOX, env_file: ".env" } } })).toThrow(
    "only `muster apply` reads",
  );
});
