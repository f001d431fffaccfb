import * as fc from "fast-check";
import { Value } from "typebox/value";
import { describe, expect, test } from "vitest";

import { resolveImportSource } from "#agent/api/dialects/ganeti/import-source-lookup.ts";
import { parseInstanceSpec } from "#agent/api/dialects/ganeti/instance-spec-parser.ts";
import type { Queries } from "#agent/api/ports.ts";
import { desiredInstanceOf } from "#agent/instances/desired-instance.ts";
import { programOf } from "#agent/instances/drivers/program-environment.ts";
import { checkDocument } from "#shared/contract/check-document.ts";
import { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { Manifest } from "#shared/contract/manifest.ts";
import { SavedSettings } from "#shared/contract/saved-settings.ts";
import { templateOf } from "#shared/scaling-groups/profile-instance-template.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import {
  changeInstance,
  importInstance,
  placeNewInstances,
  reinstallInstance,
  type NewInstance,
} from "#shared/instances/operation-plans.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import { describeProfile, profileSpecOf, type GroupTemplate } from "#shared/manifest/group-template.ts";
import { creationOrder, defineInstance, describeInstance } from "#shared/manifest/instance-spec.ts";
import { exportManifest, planManifest } from "#shared/manifest/manifest.ts";
import {
  exportOf,
  restoreSettings,
  settingsForBackup,
  settingsForExport,
  specForBackup,
  specFromSaved,
  specOfExport,
} from "#shared/manifest/saved-specs.ts";
import type { FieldWith, InstanceField } from "#shared/model/instance-fields.ts";
import { InstanceExport, type HostInstances } from "#shared/model/instance-reports.ts";
import { ruleOf, type Command } from "#shared/registry/command-catalog.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { createNodeInstance } from "#shared/registry/reducers/group-node-instance.ts";
import { clusterViewOf, makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { maskedProfileSpec } from "#shared/scaling-groups/instance-profile.ts";
import { instanceLosses } from "#shared/instances/data-loss-warnings.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

const SECRET = "hunter2";
const RUNS = { numRuns: 60 };
const NOW = 0 as EpochMs;
const ENTRY = { index: 1000, at: NOW, by: "admin" };
const FILE = { checksum: "a".repeat(64) };
const BASE = {
  cluster: {
    instance_policy: {
      "disk-templates": ["diskless", "file", "sharedfile", "plain"],
      minmax: [
        {
          min: {
            "memory-size": 1,
            "disk-size": 1,
            "disk-count": 0,
            "cpu-count": 1,
            "nic-count": 0,
            "spindle-use": 0,
          },
          max: {
            "memory-size": 4096,
            "disk-size": 4096,
            "disk-count": 6,
            "cpu-count": 4,
            "nic-count": 4,
            "spindle-use": 4,
          },
        },
      ],
    },
  },
  networks: { lan: { subnet: "10.1.0.0/24" }, tiny: { subnet: "10.2.0.0/30" } },
  images: {
    app: { command: ["/bin/app"] },
    os: { kind: "vm", file: FILE },
    box: { kind: "container", file: FILE },
    box2: { kind: "container", file: FILE },
  },
};
const HOST: Partial<HostInstances> = {
  registryImages: [{ kind: "process" }, { kind: "vm" }, { kind: "container" }],
  forwardsPorts: true,
  shared: "shared",
  volumes: 100_000,
};

const newUuid = (): string => crypto.randomUUID();
const openLogins = () => expect.unreachable();
const throughJson = (value: unknown): unknown => JSON.parse(JSON.stringify(value));

function plan(clusterView: ClusterView, document: unknown, prunes = false): Draft {
  const checked = checkDocument(Manifest, document);
  if ("problems" in checked) throw invalid(checked.problems[0]?.path ?? [], checked.problems[0]?.rule ?? "");
  const options = {
    by: "admin",
    prunes,
    newUuid,
    openLogins,
    cipher: NO_CIPHER,
    parseSetting: () => expect.unreachable(),
    reports: { statusOf: () => expect.unreachable(), isInGrace: () => false },
  };
  const steps = planManifest({ clusterView, at: NOW, random: new Prng(0) }, checked.value, options);
  for (let step = steps.next(); ; step = steps.next()) if (step.done) return step.value;
}

/** Builds a cluster with the images `app` and `os` in its registry, and `web` in its hosts' settings. */
function clusterWith(manifest: object = {}): ClusterView {
  const empty = clusterViewOf(withHosts(2), [makeHostView(HOST), makeHostView(HOST)]);
  return plan(empty, { ...BASE, ...manifest }).view;
}

function run({ registry }: ClusterView, command: Command): void {
  const rule = ruleOf(command.type) ?? expect.unreachable();
  expect([...Value.Errors(rule.body, command)]).toEqual([]);
  expect(rule.reduce(registry, command, ENTRY)).toMatchObject({ ok: true });
}

const named = (view: ClusterView, name: string): Instance =>
  instanceNamed(view.registry, name) ?? expect.unreachable();

function requestOf(view: ClusterView, spec: InstanceSpec): NewInstance {
  const context = { view, path: [], newUuid };
  return creationOrder(context, defineInstance({ ...context, cipher: NO_CIPHER }, "copy", spec), spec).wish;
}

/** Creates an instance, and applies the settings that its host would read from a file. */
function restore(view: ClusterView, creation: NewInstance, settings: SavedSettings): Instance {
  const [placed] = placeNewInstances(view, [creation], {});
  run(view, placed?.host ? placed.create : expect.unreachable(JSON.stringify(placed)));
  const saved = Value.Parse(SavedSettings, throughJson(settings));
  for (const command of restoreSettings(view.registry, named(view, "copy"), saved).commands)
    run(view, command);
  return named(view, "copy");
}

/** An instance's spec without the addresses, which each instance has for itself. */
function specOf(view: ClusterView, instance: Instance) {
  const { nics, ...spec } = describeInstance(view, instance);
  return { ...spec, nics: nics.map(({ mac: _mac, ip, ...nic }) => ({ ...nic, hasIp: ip !== undefined })) };
}

function withExports(view: ClusterView, exports: InstanceExport[], second = HOST): ClusterView {
  const [first, other] = [makeHostView({ ...second, exports }), makeHostView(HOST)];
  return { ...view, membership: { view: (peer) => (peer === "peer-1" ? first : other) } };
}

const some = <T extends object>(model: { [K in keyof T]: fc.Arbitrary<T[K]> }) =>
  fc.record(model, { requiredKeys: [], noNullPrototype: true });
const oneOf = fc.constantFrom;

const CONTAINER_FIELDS = {
  volumes: some({ "/var/lib/db": oneOf("1G", 100), "/data": oneOf("2Gi") }),
  files: some({
    "/etc/app.conf": oneOf({ text: `key ${SECRET}\r\n` }, { text: "" }),
    "/etc/app.bin": oneOf({ base64: "/wA=" }),
  }),
  container_port: oneOf<number | number[]>(0, 80, [80], [8080, 22]),
  entrypoint: oneOf<string[]>([""], ["/init", `pg://app:${SECRET}@db`]),
  user: oneOf("app", "1000:50"),
  aliases: oneOf<string[]>(["db", "db.internal"]),
};

function specsOf(isVm: boolean): fc.Arbitrary<InstanceSpec> {
  const onlyIf = <T>(applies: boolean, values: fc.Arbitrary<T>) =>
    applies ? values : fc.constant(undefined);
  const disks = fc.subarray(["1G", 100, { name: "data", size: "2Gi" }], { minLength: Number(isVm) });
  const model = {
    command: onlyIf(!isVm, oneOf(["/bin/app", "work", ""], ["/bin/app", `pg://app:${SECRET}@db`])),
    before_release: onlyIf(!isVm, oneOf(["/bin/app", "migrate"], ["/bin/app", `pg://app:${SECRET}@db`])),
    health: onlyIf(
      !isVm,
      oneOf({ command: `check pg://app:${SECRET}@db` }, { command: ["check"], retries: 5 }),
    ),
    stop_timeout_s: oneOf(1, 90),
    memory: oneOf("256M", 300, "1Gi"),
    min_memory: oneOf("64M", 128),
    vcpus: isVm ? oneOf(1, 2) : oneOf(0.25, 1, 2),
    spindles: oneOf(0, 1, 3),
    disk_template: isVm ? oneOf("file", "sharedfile", "plain") : oneOf("file", "sharedfile"),
    disk_format: isVm ? oneOf("raw", "qcow2") : oneOf("raw"),
    nics: fc.array(
      some({ network: oneOf("lan"), link: oneOf("br7"), mode: oneOf("routed"), vlan: oneOf("7") }),
      { maxLength: 2 },
    ),
    env: some({ OSP_MODE: fc.string(), DISK_CACHE_DIR: oneOf("/tmp"), DB_PASSWORD: oneOf(SECRET) }),
    params: some({ firmware: oneOf("uefi"), note: fc.string(), token: oneOf(SECRET) }),
    hvparams: onlyIf(isVm, some({ cpu_type: oneOf("host") })),
    backup_interval_h: onlyIf(isVm, oneOf(0, 6)),
    tags: fc.shuffledSubarray(["a", "b", "c"]),
    auto_balance: fc.boolean(),
  } satisfies Record<
    Exclude<
      InstanceField,
      | "image"
      | "disks"
      | "uses"
      | "host_network"
      | keyof typeof CONTAINER_FIELDS
      | FieldWith<"exported", false>
    >,
    unknown
  >;
  return fc
    .tuple(disks, some(model))
    .map(([list, rest]) => throughJson({ image: isVm ? "os" : "app", disks: list, ...rest }) as InstanceSpec)
    .filter(({ disk_template, disk_format }) => disk_template !== "plain" || disk_format !== "qcow2");
}
const containerSpecs = fc.tuple(specsOf(false), some(CONTAINER_FIELDS)).map(([spec, own]) => ({
  ...spec,
  image: "box",
  ...own,
  ...((own.container_port || own.aliases) && { nics: [] }),
}));
const specsOfGaneti = fc.oneof(specsOf(false), specsOf(true));
const specs = fc.oneof(specsOf(false), specsOf(true), containerSpecs);

function forRandomInstances(
  from: typeof specs,
  check: (view: ClusterView, original: Instance) => void,
): void {
  const property = fc.property(from, (spec) => {
    const view = clusterWith({ instances: { original: spec } });
    check(view, named(view, "original"));
  });
  fc.assert(property, RUNS);
}

describe("a random spec survives", () => {
  test("an export and an import, and the export's report holds no secret", () =>
    forRandomInstances(specs, (view, original) => {
      const report = Value.Parse(InstanceExport, throughJson(exportOf(original)));
      expect(JSON.stringify(report)).not.toContain(SECRET);
      const creation = requestOf(view, specFromSaved(view.registry, specOfExport(report), {}));
      expect(specOf(view, restore(view, creation, settingsForExport(original)))).toEqual(
        specOf(view, original),
      );
    }));

  test("an export and an import through Ganeti's API", () =>
    forRandomInstances(specsOfGaneti, (view, original) => {
      const queries = {
        ...withExports(view, [exportOf(original)]),
        logins: { cipher: NO_CIPHER },
      } as Queries;
      const request = { mode: "import", instance_name: "copy", src_path: "original", disks: [], nics: [] };
      const source = resolveImportSource(queries, request);
      const parsed = "fails" in source ? source : parseInstanceSpec(queries, source.params, source.vcpus);
      const creation = "fails" in parsed ? expect.unreachable(JSON.stringify(parsed)) : parsed.wish;
      expect(specOf(view, restore(view, creation, settingsForExport(original)))).toEqual(
        specOf(view, original),
      );
    }));

  test("a backup and a restore, and the backup's manifest holds no secret", () =>
    forRandomInstances(specsOf(true), (view, original) => {
      const saved = Value.Parse(InstanceSpec, throughJson(specForBackup(view.registry, original)));
      expect(JSON.stringify(saved)).not.toContain(SECRET);
      const creation = requestOf(view, specFromSaved(view.registry, saved, {}));
      expect(specOf(view, restore(view, creation, settingsForBackup(original)))).toEqual(
        specOf(view, original),
      );
    }));

  test("a manifest's export and apply, masked on the same cluster and whole on another", () =>
    forRandomInstances(specs, (view, original) => {
      const exported = (showsSecrets: boolean) =>
        throughJson(
          exportManifest(view, { showsSecrets, cipher: NO_CIPHER, openLogins }).manifest,
        ) as Manifest;
      expect(JSON.stringify(exported(false))).not.toContain(SECRET);
      expect(plan(view, exported(false)).changes).toEqual([]);
      const other = clusterWith({ instances: exported(true).instances });
      expect(describeInstance(other, named(other, "original"))).toEqual(describeInstance(view, original));
    }));

  test("a scaling group's profile, whose instances equal one created directly", () => {
    const property = fc.property(specs, ({ health: _ofGroup, ...given }) => {
      const spec = { nics: [], vcpus: 0, spindles: given.disks?.length ?? 0, ...given };
      const view = clusterWith({ instances: { original: spec } });
      const described = describeProfile(view, profileSpecOf(spec));
      expect(describeProfile(view, profileSpecOf(described))).toEqual(described);
      expect(specOf(view, nodeInstance(view, described) ?? expect.unreachable())).toEqual(
        specOf(view, named(view, "original")),
      );
    });
    fc.assert(property, RUNS);
  });
});

/** Creates an instance from a group's template, which a cluster at `planned` has resolved. */
function nodeInstance(view: ClusterView, group: GroupTemplate, planned = view): Instance | undefined {
  const template = templateOf(planned, { type: "muster.instance-1.0", spec: { ...profileSpecOf(group) } });
  if (typeof template === "string") throw new Error(template);
  const node = {
    id: newUuid(),
    name: "node",
    instance: newUuid(),
    cluster: null,
    action: "a",
  } as GroupNode;
  const place = { host: "peer-1", memory_room: 8192 };
  createNodeInstance(view.registry, node, { template, place }, ENTRY);
  return view.registry.instances.get(node.instance);
}

describe("an import", () => {
  test("prefers the request's values, and names the settings that the new instance cannot have", () => {
    const view = clusterWith({ instances: { copy: { image: "app", env: { A: "new" }, tags: ["new"] } } });
    const saved = { env: { A: "old", B: "old" }, tags: ["old"], hvparams: { cpu_type: "host" } };
    expect(restoreSettings(view.registry, named(view, "copy"), saved)).toEqual({
      commands: [{ type: "instance.change", uuid: named(view, "copy").uuid, env: { A: "new", B: "old" } }],
      log: ["hvparams is not restored: only a VM has hypervisor parameters"],
    });
  });

  test("goes to a host that accepts the variables which arrive with the disks", () => {
    const view = clusterWith({
      instances: { original: { image: "web", env: { A: "b" }, host: "tnt2.public.i" } },
    });
    const report = exportOf(named(view, "original"));
    const creation = requestOf(view, specOfExport(report));
    const hostFor = (found: InstanceExport) =>
      importInstance(withExports(view, [found], {}), creation, { peer: "peer-1", name: "original" }).host
        ?.peer;
    const { needsIsolation: _flag, ...plain } = report;
    expect([hostFor(plain), hostFor(report)]).toEqual(["peer-1", "peer-2"]);
  });
});

test.each([
  ["app", { env: { A: "b" } }, true],
  ["app", { command: ["/bin/app", "work"] }, true],
  ["app", { disks: ["2G"] }, true],
  ["app", { memory: "1G", vcpus: 2, spindles: 2, tags: ["a"], auto_balance: false }, false],
  ["box", { volumes: { "/data": "1G" } }, true],
  ["box", { files: { "/a": { text: "b" } } }, true],
  ["box", { container_port: 80 }, true],
  ["os", { min_memory: "64M" }, true],
  ["os", { hvparams: { cpu_type: "host" } }, true],
  ["os", { disks: ["2G"], nics: [{}, {}], backup_interval_h: 1 }, false],
])("an instance of %s with the change %j restarts: %s", (image, change, restarts) => {
  const spec = { image, disks: ["1G"] };
  const { view } = plan(clusterWith({ instances: { one: spec } }), {
    instances: { one: { ...spec, ...change } },
  });
  expect(named(view, "one").restarted > 0).toBe(restarts);
});

describe("a container's volumes", () => {
  const db = { image: "box", volumes: { "/data": "1G", "/logs": "1G" } };
  const change = (to: object, from: object = db, prunes = false) => {
    const view = clusterWith({ instances: { db: from } });
    const draft = plan(view, { instances: { db: to } }, prunes);
    const [before, after] = [named(view, "db"), named(draft.view, "db")];
    return {
      before,
      after,
      notes: draft.notes,
      losses: [...draft.losses.values()].filter(({ of }) => of !== "uptime"),
    };
  };

  test("outlast a new image, a larger size and a further volume, without a loss", () => {
    const { before, after, losses } = change({
      image: "box2",
      volumes: { "/a": "1G", "/data": "2G", "/logs": "1G" },
    });
    expect(after).toMatchObject({ system: "box2+1", made: true, wanted: "up" });
    expect(after.disks.slice(1)).toEqual([{ ...before.disks[0], size: 2048 }, before.disks[1]]);
    expect(losses).toEqual([]);
  });

  test("are deleted only with --prune", () => {
    const fewer = { ...db, volumes: { "/logs": "1G" } };
    const { before, after, notes } = change(fewer);
    expect([after.disks, notes]).toEqual([before.disks, [expect.stringContaining("keeps the volumes")]]);
    expect(change(fewer, db, true).losses).toMatchObject([
      { of: "data", text: expect.stringMatching(/^Volume \/data of instance db .* is deleted/) },
    ]);
  });

  test("can be added to a container without disks, and taken from it", () => {
    expect(change(db, { image: "box" }).after).toMatchObject({ diskTemplate: "file", wanted: "up" });
    expect(change({ image: "box" }, db, true).after).toMatchObject({ diskTemplate: "diskless", disks: [] });
  });

  test.each([
    [{ volumes: { "/data": "512M" } }, "must be at least 1G"],
    [{ disks: ["1G"] }, "cannot gain or lose its root disk"],
  ])("refuse the change %j", (fields, message) => {
    expect(() => change({ ...db, ...fields })).toThrow(message);
  });
});

test.each([
  [{ disk_template: "diskless" }, ["/data", "/var/log"]],
  [
    { disk_template: "diskless", volumes: { "/var": "scratch", "/data/part": "scratch", "/dat": "scratch" } },
    ["/data"],
  ],
  [{ disks: ["1G"] }, []],
])("with %j, a plan and a move warn of the image's volumes %j", (fields, paths) => {
  const cluster = clusterWith();
  const image = cluster.registry.images.get("box+1") ?? expect.unreachable();
  const definition = { ...image.definition, volumes: ["/data", "/var/log/"] };
  (cluster.registry as RegistryState).images.set(image.id, { ...image, definition });
  const one = { image: "box", memory: "256M", ...fields };
  const warnings = paths.map((path) => expect.stringContaining(` ${path}, `));
  expect(plan(cluster, { scaling_groups: { one } }).notes).toEqual(warnings);
  const { view, notes } = plan(cluster, { instances: { one: { ...one, host: "tnt1.public.i" } } });
  expect(notes).toEqual(warnings);
  const before = named(view, "one");
  run(view, { type: "instance.release", uuid: before.uuid, next: "peer-2" });
  const losses = instanceLosses(before, view.registry).filter(({ of }) => of === "data");
  expect(losses.map(({ text }) => text)).toEqual(warnings);
});

describe.each(["instances", "scaling_groups"])("a container's field in %s", (section) => {
  test.each([
    ["sh -c 'a b'", ["sh", "-c", "a b"]],
    ["", [""]],
    [[], [""]],
  ])("entrypoint: %j is stored as %j, and is no change afterwards", (entrypoint, stored) => {
    const manifest = { [section]: { one: { image: "box", entrypoint, user: 1000 } } };
    const view = clusterWith(manifest);
    expect([...view.registry.instances.values()]).toMatchObject([{ entrypoint: stored, user: "1000" }]);
    expect(plan(view, manifest).changes).toEqual([]);
  });

  test.each<readonly [object, string]>([
    [{ image: "app", volumes: { "/data": "1G" } }, "only a container has volumes"],
    [{ image: "app", files: { "/a": { text: "" } } }, "only a container has files"],
    [{ image: "app", container_port: 80 }, "only a container has a port"],
    [{ image: "app", user: "app" }, "is only for containers"],
    [{ image: "app", entrypoint: [] }, "is only for containers"],
    [{ entrypoint: "sh -c 'a" }, "has a quote that is not closed"],
    [{ entrypoint: ["", "a"] }, "must begin with a program"],
    [{ user: "a:b:c" }, "as USER or USER:GROUP"],
    [{ stop_timeout_s: 0 }, "from 1 to 86400"],
    [{ container_port: 80, nics: [{ network: "lan" }] }, "has its own address"],
    ...["data", "/", "/data/", "/a/../b", "/a//b", "/proc/1", "/run/secrets/a", "/a\nb"].map(
      (path) => [{ volumes: { [path]: "1G" } }, "must be an absolute path"] as const,
    ),
    [{ files: { "/a": "./a.conf" } }, "only `muster apply` reads"],
    [{ files: { "/a": { text: "" } }, volumes: { "/a/b": "1G" } }, "/a is a file"],
    [{ files: { "/a": { text: "x".repeat(50_000) } } }, "at most 48 KiB together"],
    [{ files: { "/a": { secret: "key" } } }, "the secret key does not exist"],
  ])("is refused in case %#", (fields, message) => {
    expect(() => clusterWith({ [section]: { one: { image: "box", ...fields } } })).toThrow(message);
  });

  test("shows no file's content in a plan or an export, which applies without a change", () => {
    const one = {
      image: "box",
      files: { "/a": { text: SECRET } },
      volumes: { "/b": 100 },
      container_port: 80,
    };
    const { view, changes } = plan(clusterWith(), { [section]: { one } });
    const { manifest } = exportManifest(view, { showsSecrets: false, cipher: NO_CIPHER, openLogins });
    const profiles = [...view.registry.profiles.values()].map(({ spec }) => maskedProfileSpec(spec));
    expect(JSON.stringify([changes, manifest, profiles])).not.toContain(SECRET);
    expect(plan(view, throughJson(manifest)).changes).toEqual([]);
  });
});

test("a container with a port of its own goes to a host that can give it a network", () => {
  const { forwardsPorts: _forwards, ...lacking } = HOST;
  const view = withExports(clusterWith(), [], lacking);
  const one = { image: "box", container_port: 80 };
  expect(named(plan(view, { instances: { one } }).view, "one").host).toBe("peer-2");
  expect(() => plan(view, { instances: { one: { ...one, host: "tnt1.public.i" } } })).toThrow(
    "install nftables",
  );
});

describe("a command", () => {
  const worker = { image: "app", command: ["/bin/app", "work"] };

  test("replaces the image's, until a manifest omits it", () => {
    const images = [{ name: "app+1", kind: "process", command: ["/bin/app"], user: null }] as const;
    const commandIn = (view: ClusterView) =>
      programOf(desiredInstanceOf(view.registry, "peer-1", named(view, "one")), images).command;
    const view = clusterWith({ instances: { one: worker } });
    expect(commandIn(view)).toEqual(worker.command);
    expect(commandIn(plan(view, { instances: { one: { image: "app" } } }).view)).toEqual(["/bin/app"]);
  });

  test.each([
    [{ image: "web" }, "one/command: only an image in the registry takes another command"],
    [{ image: "os", disks: ["1G"] }, "one/command: a VM has no command"],
    [{ command: ["", "work"] }, "one/command: must begin with a program"],
  ])("is refused with %j", (fields, message) => {
    for (const section of ["instances", "scaling_groups"])
      expect(() => clusterWith({ [section]: { one: { ...worker, ...fields } } })).toThrow(message);
  });

  test("keeps an instance from getting an image from a host's settings, unless it is removed too", () => {
    const view = clusterWith({ instances: { one: worker } });
    for (const change of [changeInstance, reinstallInstance])
      expect(change(view, named(view, "one"), { system: "web" }).steps).toMatchObject([{ do: "fail" }]);
    expect(named(plan(view, { instances: { one: { image: "web" } } }).view, "one").system).toBe("web");
  });
});

describe("a scaling group", () => {
  test("without the newer fields, or with their defaults, has the profile of 0.4.0", () => {
    const view = clusterWith();
    const basic = { image: "app", disks: ["1G"], env: { A: "b" } };
    const defaults = {
      min_memory: 128,
      spindles: 1,
      disk_template: "file",
      disk_format: "raw",
      nics: [],
      tags: [],
      auto_balance: true,
    } satisfies GroupTemplate;
    for (const group of [basic, { ...basic, ...defaults }])
      expect(profileSpecOf(describeProfile(view, profileSpecOf(group))).properties).toStrictEqual({
        system: "app+1",
        memory: 128,
        vcpus: 1,
        disks: [1024],
        env: { A: "b" },
      });
  });

  test("gives each instance its own addresses, until the network is full", () => {
    const view = clusterWith();
    const group = { image: "app", nics: [{ network: "tiny" }] };
    const nics = [1, 2, 3].map(() => nodeInstance(view, group)?.nics[0]);
    expect(nics.map((nic) => nic?.ip)).toEqual(["10.2.0.1", "10.2.0.2", undefined]);
    expect(nics[0]?.mac).not.toBe(nics[1]?.mac);
    expect([...view.registry.groupNodes.values()].at(-1)?.reason).toBe(
      "subnet 10.2.0.0/30 has no free IP address",
    );
  });

  test("places its instances in its host group", () => {
    const { registry } = clusterWith({
      groups: { edge: {} },
      hosts: { "tnt2.public.i": { group: "edge" } },
      scaling_groups: { web: { image: "app", size: 2, group: "edge" } },
    });
    expect([...registry.instances.values()].map(({ host }) => host)).toEqual(["peer-2", "peer-2"]);
  });

  test.each([
    [{ host: "a" }, "web/host: must be omitted, because muster spreads"],
    [{ state: "down" }, "web/state: must be omitted, because a scaling group keeps its instances running"],
    [{ nics: [{ network: "lan", ip: "10.1.0.9" }] }, "web/nics/0/ip: must be omitted, because each instance"],
    [{ nics: [{ mac: "aa:00:00:00:00:01" }] }, "web/nics/0/mac: must be omitted"],
    [{ nics: [{ network: "wan" }] }, "web/nics: the network wan does not exist"],
    [{ image: "os", disks: ["1G"], disk_template: "drbd" }, "web/disk_template: a scaling group replaces"],
    [{ disks: ["1G"], disk_template: "plain" }, "web/disk_template: plain is for virtual machines"],
    [{ min_memory: "1G" }, "web/min_memory: must not be above memory"],
    [{ backup_interval_h: 1 }, "web/backup_interval_h: it has no disks or volumes"],
    [{ image: "os", hvparams: { cpu_typ: "host" } }, "web/hvparams: Unknown parameter"],
    [{ group: "edge" }, "web/group: the group edge does not exist"],
  ])("refuses %j, and says why", (fields, message) => {
    expect(() => clusterWith({ scaling_groups: { web: { image: "app", ...fields } } })).toThrow(message);
  });
});
