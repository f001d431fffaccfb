import { describe, expect, test } from "vitest";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { Draft } from "#shared/manifest/draft.ts";
import { exportManifest } from "#shared/manifest/manifest.ts";
import { oneOffOrder } from "#shared/manifest/one-off-order.ts";
import { specFromSaved } from "#shared/manifest/saved-specs.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";
import { volumeUsesOf } from "#shared/registry/queries/instance-volumes.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";
import { clusterWith, HOST, openLogins, plan } from "#test/support/instances/planned-clusters.ts";
import { withOlderHosts } from "#test/support/level-6-log.ts";

// An image's VOLUME gets a volume, unless the manifest says otherwise.

const image = (content: string, ...volumes: string[]) => ({
  images: {
    db: { kind: "container", file: { checksum: content.repeat(64) }, ...(volumes[0] && { volumes }) },
  },
});
const GROWING = { size: 10_240, grows: true };

const instanceOf = ({ instances }: Readonly<RegistryState>) =>
  instances.values().next().value ?? expect.unreachable();
const usesOf = ({ state }: Draft) => volumeUsesOf(instanceOf(state));
/** The reinstall of an instance that has no volume always needs force. */
const forcedOf = ({ losses }: Draft) =>
  [...losses.values()].flatMap(({ needs_force, text }) =>
    needs_force && !text.startsWith("The reinstall") ? text : [],
  );

/** Gives the images a `VOLUME` that their containers have no volume for, as after an upgrade. */
function withUnbackedData(view: ClusterView): ClusterView {
  const { images } = view.registry as RegistryState;
  for (const one of images.values())
    images.set(one.id, { ...one, definition: { ...one.definition, volumes: ["/data"] } });
  return view;
}

describe.each(["instances", "scaling_groups"])("in %s", (section) => {
  const db = (fields: object = {}) => ({ [section]: { db: { image: "db", ...fields } } });

  test.each<[string[], object, object]>([
    [["/data"], {}, { "/data": GROWING }],
    [["/data/", "logs", "/data/sub", "/", "/run", "/dev/shm"], {}, { "/data": GROWING, "/logs": GROWING }],
    [["/data"], { volumes: { "/data": "scratch" } }, { "/data": "scratch" }],
    [["/data"], { volumes: { "/data": "2G" } }, { "/data": 2048 }],
    [["/var/lib/db"], { volumes: { "/var": "a" } }, { "/var": { volume: "a" } }],
    [["/data"], { volumes: { "/data/a": "a" } }, { "/data": GROWING, "/data/a": { volume: "a" } }],
    [["/data"], { disks: ["1G"] }, {}],
    [["/data"], { disk_template: "diskless" }, {}],
    [["/app.conf"], { files: { "/app.conf": { text: "" } } }, {}],
  ])("the VOLUMEs %j with %j give the volumes %j, once", (paths, fields, uses) => {
    const manifest = { volumes: { a: {} }, ...db(fields) };
    const draft = plan(clusterWith(image("a", ...paths)), manifest);
    expect(usesOf(draft)).toEqual(uses);
    const again = [false, true].map((prunes) => plan(draft.view, manifest, prunes));
    expect(again.flatMap(({ stages, notes }) => [...stages, ...notes])).toEqual([]);
    const exported = exportManifest(draft.view, { showsSecrets: false, cipher: NO_CIPHER, openLogins });
    if (!("disk_template" in fields)) expect(plan(draft.view, exported.manifest, true).stages).toEqual([]);
  });

  test("the plan shows the volume, and how to do without", () => {
    const { changes, notes } = plan(clusterWith(), { ...image("a", "/data"), ...db() });
    expect(changes.at(-1)?.fields).toContainEqual({ field: "volumes./data", from: null, to: {} });
    const note = notes.find((one) => /db gets a volume at \/data.*`volumes: { \/data: scratch }`/.test(one));
    expect(note?.includes("cannot overlap")).toBe(section === "scaling_groups");
  });

  test("a new image keeps the volume without force, even if it drops the VOLUME", () => {
    const view = clusterWith({ ...image("a", "/data"), ...db() });
    for (const next of [image("b", "/data"), image("b")]) {
      const draft = plan(view, { ...next, ...db() });
      expect([instanceOf(draft.state).disks, forcedOf(draft)]).toEqual([instanceOf(view.registry).disks, []]);
    }
    for (const draft of [
      plan(view, { ...image("b"), ...db() }, true),
      plan(view, db({ volumes: { "/data": "scratch" } })),
    ])
      expect(forcedOf(draft)).toHaveLength(1);
  });

  test("an image that gains a VOLUME gets a volume, and loses no files there", () => {
    const draft = plan(clusterWith({ ...image("a"), ...db() }), { ...image("b", "/data"), ...db() });
    expect([usesOf(draft), forcedOf(draft)]).toEqual([{ "/data": GROWING }, []]);
  });

  test("files without a volume are erased only by force, or as scratch", () => {
    const view = withUnbackedData(clusterWith({ ...image("a"), ...db() }));
    for (const next of [image("b", "/data"), image("b")])
      expect(forcedOf(plan(view, { ...next, ...db() }))).toEqual([
        expect.stringContaining("db loses its files in /data"),
      ]);
    expect(usesOf(plan(view, { ...image("b", "/data"), ...db() }))).toEqual({ "/data": GROWING });
    const scratch = db({ volumes: { "/data": "scratch" } });
    expect(forcedOf(plan(view, { ...image("b", "/data"), ...scratch }))).toEqual([]);
  });

  test("the previous rules level gets a volume of a fixed size, or none for scratch", () => {
    const view = clusterViewOf(withOlderHosts(2), [makeHostView(HOST), makeHostView(HOST)]);
    for (const [volumes, uses] of [
      [{}, { "/data": 10_240 }],
      [{ "/data": "1G" }, { "/data": 1024 }],
      [{ "/data": "scratch" }, {}],
    ]) {
      const manifest = (content: string) => ({ ...image(content, "/data"), ...db({ volumes }) });
      const draft = plan(view, manifest("a"));
      expect([usesOf(draft), plan(draft.view, manifest("a")).stages]).toEqual([uses, []]);
      const next = plan(draft.view, manifest("b"));
      expect([usesOf(next), forcedOf(next)]).toEqual([uses, []]);
    }
    expect(() => plan(view, { volumes: { a: {} } })).toThrow(/upgrade/);
    expect(() => plan(view, { ...image("a"), ...db({ volumes: { "/data": {} } }) })).toThrow(/upgrade/);
  });
});

test("an instance with files at a VOLUME restarts on its present root, from which the new volume is filled", () => {
  const manifest = { instances: { db: { image: "box" } } };
  const view = withUnbackedData(clusterWith(manifest));
  const draft = plan(view, manifest);
  const { installed, host } = instanceOf(view.registry);
  expect([usesOf(draft), forcedOf(draft)]).toEqual([{ "/data": GROWING }, []]);
  expect(instanceOf(draft.state)).toMatchObject({ installed, host, wanted: "up" });
  expect(usesOf(plan(view, { instances: { db: { image: "box", state: "down" } } }))).toEqual({});
});

test.each([{}, { state: "down", volumes: { "/data": "1G" } }])(
  "a new image needs force until the host has copied the files into the new volume: %j",
  (fields) => {
    const db = { instances: { db: { image: "db", ...fields } } };
    const { view } = plan(
      withUnbackedData(clusterWith({ ...image("a"), instances: { db: { image: "db" } } })),
      db,
    );
    const next = { ...image("b", "/data"), ...db };
    const forced = plan(view, next);
    expect(forcedOf(forced)).toEqual([expect.stringMatching(/loses its files in \/data.*has not ended/)]);
    expect(instanceOf(forced.state).unfilled).toBeUndefined();
    const { unfilled: _copied, ...filled } = instanceOf(view.registry);
    (view.registry as RegistryState).instances.set(filled.uuid, filled);
    expect(forcedOf(plan(view, next))).toEqual([]);
  },
);

test("an archive whose VOLUMEs were unknown keeps its version, so its containers keep their files", () => {
  const workloads = { instances: { one: { image: "db" } }, scaling_groups: { db: { image: "db" } } };
  const view = clusterWith({ ...image("a"), ...workloads });
  const draft = plan(view, { ...image("a", "/data"), ...workloads });
  expect(draft.changes.map(({ action, name }) => `${action} ${name}`)).toEqual(["change db+1", "change one"]);
  expect(instanceNamed(draft.state, "one")?.unfilled?.paths).toEqual(["/data"]);
  expect(forcedOf(plan(draft.view, { ...image("b", "/data"), ...workloads }))).toHaveLength(2);

  const older = clusterViewOf(withOlderHosts(2), [makeHostView(HOST), makeHostView(HOST)]);
  expect(plan(plan(older, image("a")).view, image("a", "/data")).stages).toEqual([]);
});

test("a group with files at a VOLUME keeps its instances until its next release", () => {
  const view = withUnbackedData(clusterWith({ scaling_groups: { db: { image: "box" } } }));
  expect(plan(view, { scaling_groups: { db: { image: "box" } } }).stages).toEqual([]);
  const resized = plan(view, { scaling_groups: { db: { image: "box", size: 2 } } });
  expect([instanceOf(resized.state), forcedOf(resized)]).toEqual([instanceOf(view.registry), []]);
  expect(resized.notes).toContainEqual(expect.stringContaining("db has no volume at /data"));
});

test("a group's release says how to copy its files into a named volume", () => {
  const db = { scaling_groups: { db: { image: "db" } } };
  const view = withUnbackedData(clusterWith({ ...image("a"), ...db }));
  const copy = `exec ${instanceOf(view.registry).name} -- tar -C /data -cf - . | muster volumes import db-data -`;
  expect(forcedOf(plan(view, { ...image("b", "/data"), ...db }))).toEqual([expect.stringContaining(copy)]);
});

test("a run gets no volume, and neither does an instance that a backup fills", () => {
  const view = clusterWith(image("a", "/data"));
  const context = { view, path: [], newUuid: () => crypto.randomUUID() };
  expect(oneOffOrder(context, { image: "db" }, { kind: "task", id: "", name: "a" }).wish.disks).toEqual([]);
  const { volumes } = specFromSaved(view.registry, { image: "db+1", volumes: { "/a": "1G" } }, {});
  expect(volumes).toEqual({ "/a": "1G", "/data": "scratch" });
});
